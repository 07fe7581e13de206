"""The example that reloads its certificate on a signal."""

import json
import socket
import ssl

import trustme

from ...lab.host import LabError
from ..healing.store import Store
from .example import Example
from .load import REQUEST_TIMEOUT_SECONDS, get

PORT = 8443


class Nginx(Example):
    name = "nginx"
    secret_name = "tls"
    field = "tls.crt"

    def __init__(self, store: Store, patience_seconds: float) -> None:
        super().__init__(store, patience_seconds)
        self._authority = trustme.CA()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False  # the test connects to IP addresses, and still verifies the issuer
        self._authority.configure_trust(self._tls)

    def _issue(self) -> dict[str, str]:
        pair = self._authority.issue_cert(f"web.{self.namespace}.svc")
        return {"tls.crt": pair.cert_chain_pems[0].bytes().decode(), "tls.key": pair.private_key_pem.bytes().decode()}

    def _put(self, fields: dict[str, str], *options: str) -> None:
        self.safe("put", self.secret, "--from-json", "-", "--canary", *options, stdin=json.dumps(fields))

    def install(self) -> None:
        certificate, key = (trustme.Blob(text.encode()) for text in self._issue().values())
        with certificate.tempfile() as certificate_path, key.tempfile() as key_path:
            self.run_script(certificate_path, key_path)

    def request(self) -> None:
        get(self.address, PORT, tls=self._tls)

    def wrong_value(self) -> tuple[str, bytes]:
        """The key of another certificate."""
        return "tls.key", self._issue()["tls.key"].encode()

    def put_canary(self, field: str, value: bytes) -> None:
        self._put(self._issue() | {field: value.decode()}, "--allow-suspicious")

    def rotate(self) -> None:
        fields = self._issue()
        self._put(fields)
        expected = {ssl.PEM_cert_to_DER_cert(fields["tls.crt"])}
        self.wait("every pod serves the new certificate", lambda: self._served() == expected, pause=1)
        self.wait("the canary passes", lambda: not self.describe()["canary"], pause=2)

    def finish(self) -> None:
        self.require(not self.describe()["untried"], "no pod tried the last certificate")
        self._try_misnamed_fields()

    def _try_misnamed_fields(self) -> None:
        """The store finds nothing wrong with these, and nginx keeps serving, although it could not start again."""
        good, pair = self.pods.common(self.field), self._issue()
        with self.pods.sightings("cert.pem", pair["tls.crt"].encode()) as last_seen:
            self._put({"cert.pem": pair["tls.crt"], "privkey.pem": pair["tls.key"]})
            self._wait_until_undone()
            self.wait("all pods have the old value", lambda: self.is_steady() and self.pods.common(self.field) == good)
        self.require(len(last_seen) == 1, f"{len(last_seen)} pods got the misnamed fields")

    def _served(self) -> set[bytes | None]:
        """Return the certificates that the pods present."""
        certificates = set()
        for pod in self.pods.existing:
            try:
                with (
                    socket.create_connection((pod["status"]["podIP"], PORT), REQUEST_TIMEOUT_SECONDS) as plain,
                    self._tls.wrap_socket(plain) as connection,
                ):
                    certificates.add(connection.getpeercert(binary_form=True))
            except OSError as error:
                raise LabError(str(error)) from None
        return certificates
