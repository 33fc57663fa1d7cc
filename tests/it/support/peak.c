/* An LD_PRELOAD library that copies /proc/self/status to the file $PEAK when the program exits. */
#include <stdio.h>
#include <stdlib.h>

void _exit(int code) {
    const char *path = getenv("PEAK");
    FILE *from = fopen("/proc/self/status", "r"), *to = path ? fopen(path, "w") : NULL;
    if (!from || !to) abort();
    for (int byte; (byte = fgetc(from)) != EOF;) fputc(byte, to);
    if (fclose(to)) abort();
    _Exit(code);
}
