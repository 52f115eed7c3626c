package PVE::INotify;

# Stands in for the source of the host's name.

use v5.36;

use POSIX ();

sub nodename () {
    return (POSIX::uname())[1];
}

1;
