"""Fails if pkilint finds an error in one of the arguments `KIND=FILE`. One process, since pkilint loads slowly."""

import sys

from pkilint.bin import lint_crl, lint_ocsp_response, lint_pkix_cert

LINTERS = {"cert": [lint_pkix_cert], "crl": [lint_crl, "-t", "CRL", "-p", "PKIX"], "ocsp": [lint_ocsp_response]}

for argument in sys.argv[1:]:
    kind, path = argument.split("=", 1)
    linter, *options = LINTERS[kind]
    if linter.main(["lint", *options, "-s", "ERROR", path]) != 0:
        sys.exit(f"errors in {argument}")
