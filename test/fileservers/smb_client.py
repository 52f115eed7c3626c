#!/usr/bin/python3
"""Opens a file without sharing, and then tries a second open. Prints "opened" or "sharing violation".

    smb_client.py //ADDRESS/SHARE/FILE //ADDRESS/SHARE/FILE"""

import sys

from samba import NTSTATUSError, credentials, ntstatus  # type: ignore[import]
from samba.dcerpc import security  # type: ignore[import]
from samba.samba3 import libsmb_samba_internal, param  # type: ignore[import]


def open_alone(path):
    """Returns the connection, which keeps the file open."""
    address, share, name = path.removeprefix("//").split("/")
    settings = param.get_context()
    settings.load("/dev/null")
    user = credentials.Credentials()
    user.guess(settings)
    user.parse_string("alice%secret")
    connection = libsmb_samba_internal.Conn(address, share, settings, user)
    connection.create(name, DesiredAccess=security.SEC_FILE_READ_DATA | security.SEC_FILE_WRITE_DATA, ShareAccess=0)
    return connection


first = open_alone(sys.argv[1])
try:
    open_alone(sys.argv[2])
    print("opened")
except NTSTATUSError as error:
    if error.args[0] != ntstatus.NT_STATUS_SHARING_VIOLATION:
        raise
    print("sharing violation")
