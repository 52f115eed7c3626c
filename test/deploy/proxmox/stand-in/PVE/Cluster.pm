package PVE::Cluster;

# Stands in for a cluster of two hosts.

use v5.36;

sub get_nodelist () {
    return [qw(host-1 host-2)];
}

1;
