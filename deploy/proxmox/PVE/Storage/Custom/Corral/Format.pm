package PVE::Storage::Custom::Corral::Format;

# Formats a blank disk when its storage is added. A disk with any contents is never written.

use v5.36;

use Exporter qw(import);
use List::Util qw(max min);

use PVE::Storage::Custom::Corral::Process qw(attempt run);

our @EXPORT_OK = qw(prepare_device);

# Above the 15 s in which multipath fails an iSCSI path by default, and below the 60 s that Proxmox's HA manager waits
# after a host's watchdog has fired.
my $FAILURE_TIMEOUT = '30s';
my $SPARE_JOURNALS = 2;
my $MOST_JOURNALS = 64;
my $BLANK_MEBIBYTES = 16;

# mkfs.corral itself refuses the signatures that blkid knows, including those at the end of the disk. This also covers
# unknown contents. Direct I/O, because another host may have written since this one cached the blocks.
my sub starts_with_zeros ($device) {
    return run('dd', "if=$device", 'iflag=direct', 'bs=1M', "count=$BLANK_MEBIBYTES", 'status=none') !~ /[^\0]/;
}

sub prepare_device ($device, $storeid, $hosts) {
    my ($is_volume, undef, $error) = attempt(qw(corral config get), $device);
    return if $is_volume;

    my $name = substr $storeid =~ s/[^\w-]/_/gr, 0, 30;
    my $journals = min(max($hosts, 1) + $SPARE_JOURNALS, $MOST_JOURNALS);
    my @mkfs = ('mkfs.corral', '-t', "pve:$name", '-j', $journals, '--for', 'vm', $device);
    die $error if $device =~ m{\Aiscsi://} || !-e $device;
    die "$error$device is not blank. To erase ALL its data, run: @mkfs\n" if !starts_with_zeros($device);

    # Without a discard, which can take minutes and has nothing to free.
    run(@mkfs, '--quiet', '--no-discard');
    run(qw(corral config set), $device, 'failure-timeout', $FAILURE_TIMEOUT);
    return;
}

1;
