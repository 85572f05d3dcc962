"""The client side of the tests of certificates.

Usage: certificates.py issue DIRECTORY
       certificates.py clients|fill|read DIRECTORY SERVER

`tests/zookeeper/run` compares the output for ZooKeeper and Tenure.
"""

import os
import ssl
import subprocess
import sys

from wire import *

UTF8, NUMERIC, PRINTABLE, TELETEX, IA5, VISIBLE, GENERAL, UNIVERSAL, BMP = 12, 18, 19, 20, 22, 26, 27, 28, 30
# The ASN.1 type and the content of each client's common name. OpenSSL cannot load a certificate
# with a VisibleString or a GeneralString, so `tenure zk` is the client for these subjects.
SUBJECTS = {
    "utf8": (UTF8, " #ü, a=b+c\r".encode()),
    "numeric": (NUMERIC, b"123"),
    "printable": (PRINTABLE, b"printable"),
    "teletex": (TELETEX, b"a_b"),
    "teletex-latin1": (TELETEX, "Müller «aquí»".encode("latin-1")),
    "teletex-utf8": (TELETEX, "Jürgen".encode()),
    "ia5": (IA5, b"a@b"),
    "visible": (VISIBLE, b"visible"),
    "general": (GENERAL, b"general"),
    "universal": (UNIVERSAL, "Zoë".encode("utf-32-be")),
    "bmp": (BMP, "Zoë".encode("utf-16-be")),
    "bmp-cyrillic": (BMP, "Яна".encode("utf-16-be")),
}


def der(tag, *parts):
    size = len(content := b"".join(parts))
    return bytes([tag, *([size] if size < 128 else [0x81, size] if size < 256 else [0x82, *divmod(size, 256)])]) + content


def openssl(line, data=None):
    return subprocess.run(["openssl", *line.split()], input=data, capture_output=True, check=True).stdout


def issue():
    """Writes NAME.pem, with a key and a certificate. No common tool writes all types of string."""
    sequence, oid = lambda *parts: der(0x30, *parts), lambda digits: der(6, bytes.fromhex(digits))
    name = lambda tag, text: sequence(der(0x31, sequence(oid("550403"), der(tag, text))))
    algorithm = sequence(oid("2a8648ce3d040302"))  # ECDSA with SHA-256
    validity = sequence(der(23, b"200101000000Z"), der(23, b"491231000000Z"))
    is_ca = sequence(oid("551d13"), der(4, sequence(der(1, b"\xff"))))
    loopback = sequence(oid("551d11"), der(4, sequence(der(0x87, bytes([127, 0, 0, 1])))))
    plain = {file: (UTF8, file.encode()) for file in ("ca", "server", "admin", "ann", "untrusted")}
    for serial, (file, subject) in enumerate((plain | SUBJECTS).items(), 1):
        openssl(f"genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {file}.pem")
        issuer = file if file == "untrusted" else "ca"
        signed = sequence(
            der(0xA0, der(2, b"\2")), der(2, bytes([serial])), algorithm, name(*plain[issuer]), validity, name(*subject),
            openssl(f"pkey -in {file}.pem -pubout -outform DER"), der(0xA3, sequence(is_ca if file == "ca" else loopback)),
        )  # fmt: skip
        signature = der(3, b"\0", openssl(f"dgst -sha256 -sign {issuer}.pem", signed))
        for suffix in "pem", "crt":
            with open(f"{file}.{suffix}", "a") as out:
                out.write(ssl.DER_cert_to_PEM_cert(sequence(signed, algorithm, signature)))


def clients():
    """Prints what each kind of client may do at a port that serves both TLS and plain text."""
    Session(sys.argv[3]).call(CREATE, "/locked", b"", [(31, "digest", "former:user")], 0)
    for client in "plain", "anonymous", "ann", "admin", "untrusted":
        tls = ssl.create_default_context(cafile="ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if os.path.exists(f"{client}.pem"):
            tls.load_cert_chain(f"{client}.pem")
        try:
            session = Session(sys.argv[3], tls=tls if client != "plain" else None)
        except OSError:
            print(f"{client}: refused")
            continue
        frames = session.exchange(
            (GET_DATA, "/locked", False),
            (SET_DATA, "/locked", b"", -1),
            (CREATE, f"/{client}", b"", [(31, "auth", "")], 0),
            (CREATE, f"/{client}-for-bob", b"", [(31, "x509", "CN=bob")], 0),
            (GET_ACL, f"/{client}"),
            (WHO_AM_I,),
        )
        print(f"{client}:", [error for _, _, error, _ in frames], frames[-2][3][:1], frames[-1][3])


def zk(client, *arguments):
    flags = f"--server tls://{sys.argv[3]} --ca-file ca.crt --cert-file {client}.crt --key-file {client}.pem"
    return subprocess.run([os.environ["TENURE"], "zk", *flags.split(), *arguments], capture_output=True)


def fill():
    """Lets each subject create a znode that only its own identity may read."""
    for client in SUBJECTS:
        assert (result := zk(client, "create", f"/{client}", "--acl", "auth::cdrwa")).returncode == 0, result


def read():
    for client, other in zip(SUBJECTS, ["ann", *SUBJECTS]):
        assert (result := zk(client, "get-acl", f"/{client}")).returncode == 0, result
        assert b"NoAuth" in zk(other, "get", f"/{client}").stderr
        print(client, result.stdout)


os.chdir(sys.argv[2])
{"issue": issue, "clients": clients, "fill": fill, "read": read}[sys.argv[1]]()
