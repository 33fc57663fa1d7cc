"""libcurl.py LIBRARY URL CA [CERTIFICATE KEY]: gets a URL through a build of libcurl, such as libcurl-nss.so.4.

The exit code is curl's, or 125 if that library, or NSS's module for PEM files, is not installed.

libcurl.py LIBRARY --each URL CA CERTIFICATE KEY ... prints one line for each four arguments: "ok", or the error.
"""

import ctypes
import glob
import itertools
import os
import sys

URL, SSLCERT, CAINFO, SSLKEY, CAPATH = 10002, 10025, 10065, 10087, 10097
SSLVERSION, MAX_TLS_1_2 = 32, 6 << 16
MISSING = 125

library, *arguments = sys.argv[1:]
try:
    curl = ctypes.CDLL(library)
except OSError:
    sys.exit(MISSING)
if "nss" in library and not glob.glob("/usr/lib/*/nss/libnsspem.so") + glob.glob("/usr/lib/*/libnsspem.so"):
    sys.exit(MISSING)
curl.curl_easy_init.restype = ctypes.c_void_p


def get(values):
    handle = ctypes.c_void_p(curl.curl_easy_init())
    for option, value in zip((URL, CAINFO, SSLCERT, SSLKEY), values, strict=False):
        curl.curl_easy_setopt(handle, option, value.encode())
    # Otherwise the CAs of the system are loaded too.
    curl.curl_easy_setopt(handle, CAPATH, None)
    # The default of CentOS 7. NSS's module for PEM files cannot make the signatures of TLS 1.3.
    curl.curl_easy_setopt(handle, SSLVERSION, ctypes.c_long(MAX_TLS_1_2))
    return curl.curl_easy_perform(handle)


if arguments[0] != "--each":
    sys.exit(get(arguments))
for values in itertools.batched(arguments[1:], 4, strict=True):
    # Each gets its own process, because NSS remembers the certificates that it has seen.
    if (child := os.fork()) == 0:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        os._exit(get(values))
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    print(f"curl's exit code is {code}" if code else "ok", flush=True)
