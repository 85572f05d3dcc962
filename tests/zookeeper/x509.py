"""Certificates with a common name in any of ASN.1's string types, which no common tool writes."""

import secrets
import ssl

from tests.harness import programs
from tests.harness.processes import run

# Tags of ASN.1.
BOOLEAN = 1
INTEGER = 2
BIT_STRING = 3
OCTET_STRING = 4
OID = 6
UTF8 = 12
NUMERIC = 18
PRINTABLE = 19
TELETEX = 20
IA5 = 22
UTC_TIME = 23
VISIBLE = 26
GENERAL = 27
UNIVERSAL = 28
BMP = 30
SEQUENCE = 0x30
SET = 0x31
# Context-specific tags of RFC 5280.
IP_ADDRESS = 0x87
VERSION = 0xA0
EXTENSIONS = 0xA3


def der(tag, *parts):
    content = b"".join(parts)
    size = len(content)
    if size < 128:
        return bytes([tag, size]) + content
    width = (size.bit_length() + 7) // 8
    return bytes([tag, 0x80 | width]) + size.to_bytes(width) + content


def with_oid(digits, *parts):
    return der(SEQUENCE, der(OID, bytes.fromhex(digits)), *parts)


def common_name(tag, content):
    return der(SEQUENCE, der(SET, with_oid("550403", der(tag, content))))


ECDSA_WITH_SHA256 = with_oid("2a8648ce3d040302")
IS_CA = with_oid("551d13", der(OCTET_STRING, der(SEQUENCE, der(BOOLEAN, b"\xff"))))
LOOPBACK = with_oid("551d11", der(OCTET_STRING, der(SEQUENCE, der(IP_ADDRESS, b"\x7f\0\0\1"))))
FOR_SERVERS = with_oid("551d25", der(OCTET_STRING, with_oid("2b06010505070301")))
FOR_KEY_AGREEMENT = with_oid("551d0f", der(OCTET_STRING, der(BIT_STRING, b"\3\x08")))
IS_NO_CA = with_oid("551d13", der(OCTET_STRING, der(SEQUENCE)))
ELSEWHERE = with_oid("551d11", der(OCTET_STRING, der(SEQUENCE, der(IP_ADDRESS, b"\xc0\0\2\x4d"))))


def issue(directory, name, subject=None, issuer="ca", extension=LOOPBACK, last_year=49):
    """Writes a certificate to NAME.crt, and both its key and the certificate to NAME.pem.

    `subject` has the tag and the content of the common name, which by default is `name`.
    `extension` may be several, and `last_year` has two digits.
    """
    programs.debian("openssl")

    def openssl(line, **options):
        return run("openssl", *line.split(), cwd=directory, text=False, **options).stdout

    openssl(f"genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {name}.pem")
    last_day = b"%d1231000000Z" % last_year
    signed = der(
        SEQUENCE,
        der(VERSION, der(INTEGER, b"\2")),
        der(INTEGER, b"\1", secrets.token_bytes(8)),
        ECDSA_WITH_SHA256,
        common_name(UTF8, issuer.encode()),
        der(SEQUENCE, der(UTC_TIME, b"200101000000Z"), der(UTC_TIME, last_day)),
        common_name(*(subject or (UTF8, name.encode()))),
        openssl(f"pkey -in {name}.pem -pubout -outform DER"),
        der(EXTENSIONS, der(SEQUENCE, extension)),
    )
    signature = der(BIT_STRING, b"\0", openssl(f"dgst -sha256 -sign {issuer}.pem", input=signed))
    certificate = ssl.DER_cert_to_PEM_cert(der(SEQUENCE, signed, ECDSA_WITH_SHA256, signature))
    for suffix in ("pem", "crt"):
        with open(directory / f"{name}.{suffix}", "a") as file:
            file.write(certificate)
