package PVE::Storage::Custom::Corral::MountTable;

# Reads the mounts of a process. That sends no request to any filesystem.

use v5.36;

use Exporter qw(import);
use List::Util qw(first);

use PVE::Storage::Custom::Corral::Process qw(lines_of);

our @EXPORT_OK = qw(corral_mount_of mounts_of root_of);

# The lines of proc_pid_mountinfo(5), split into fields.
sub mounts_of ($pid) {
    return map { [split] } lines_of("/proc/$pid/mountinfo");
}

sub root_of (@mounts) {
    my $root = first { $_->[4] eq q{/} } reverse @mounts;
    return $root ? "@$root[2, 3]" : q{};
}

# The device number of the Corral mount that has the file, or undef.
sub corral_mount_of ($file, @mounts) {
    my $mount = first { $_->[-3] =~ /\Afuse(?:blk)?[.]corral\z/ && index($file, "$_->[4]/") == 0 } reverse @mounts;
    return $mount && $mount->[2];
}

1;
