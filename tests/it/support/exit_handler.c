/* An LD_PRELOAD library that aborts the program if it runs its exit handlers. */
#include <stdlib.h>

__attribute__((destructor)) static void end(void) { abort(); }
