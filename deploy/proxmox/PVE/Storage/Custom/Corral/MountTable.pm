package PVE::Storage::Custom::Corral::MountTable;

# Reads the mounts of this process. That sends no request to any filesystem.

use v5.36;

use Exporter qw(import);
use List::Util qw(first);

use PVE::Storage::Custom::Corral::Process qw(lines_of);

our @EXPORT_OK = qw(corral_mount_of);

# The device number of the Corral mount that has the file, or undef.
sub corral_mount_of ($file) {

    # The lines of proc_pid_mountinfo(5), split into fields.
    my @mounts = map { [split] } lines_of('/proc/self/mountinfo');
    my $mount = first { $_->[-3] =~ /\Afuse(?:blk)?[.]corral\z/ && index($file, "$_->[4]/") == 0 } reverse @mounts;
    return $mount && $mount->[2];
}

1;
