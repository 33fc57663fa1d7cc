"""libcurl.py LIBRARY URL CA [CERTIFICATE KEY]: gets a URL through a build of libcurl, such as libcurl-nss.so.4.

The exit code is curl's, or 125 if that library, or NSS's module for PEM files, is not installed.
"""

import ctypes
import glob
import sys

URL, SSLCERT, CAINFO, SSLKEY, CAPATH = 10002, 10025, 10065, 10087, 10097
SSLVERSION, MAX_TLS_1_2 = 32, 6 << 16
MISSING = 125

library, *values = sys.argv[1:]
try:
    curl = ctypes.CDLL(library)
except OSError:
    sys.exit(MISSING)
if "nss" in library and not glob.glob("/usr/lib/*/nss/libnsspem.so") + glob.glob("/usr/lib/*/libnsspem.so"):
    sys.exit(MISSING)
curl.curl_easy_init.restype = ctypes.c_void_p
handle = ctypes.c_void_p(curl.curl_easy_init())
for option, value in zip((URL, CAINFO, SSLCERT, SSLKEY), values, strict=False):
    curl.curl_easy_setopt(handle, option, value.encode())
# Otherwise the CAs of the system are loaded too.
curl.curl_easy_setopt(handle, CAPATH, None)
# The default of CentOS 7. NSS's module for PEM files cannot make the signatures of TLS 1.3.
curl.curl_easy_setopt(handle, SSLVERSION, ctypes.c_long(MAX_TLS_1_2))
sys.exit(curl.curl_easy_perform(handle))
