package PVE::Storage;

# Stands in for the library that loads the plugin.

use v5.36;

sub APIVER () {
    return $ENV{API_VERSION} // 15;
}

1;
