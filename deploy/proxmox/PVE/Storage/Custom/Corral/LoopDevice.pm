package PVE::Storage::Custom::Corral::LoopDevice;

# A loop device with a container's filesystem. pve-container uses one for every raw disk of a storage that has a path,
# even if the disk is a block device (__mountpoint_mount() in PVE/LXC.pm). The kernel then has the disk open and no
# process has, so lockholders=kill does not find the container.

use v5.36;

use Cwd qw(realpath);
use IO::Handle;

use PVE::Storage::Custom::Corral::BackingDevice qw(backing_device_of);
use PVE::Storage::Custom::Corral::Process qw(attempt lines_of scan);

# EXT4_ERR_EIO and EXT4_ERR_EROFS in fs/ext4/ext4.h. The second follows an aborted journal.
my %IS_IO_ERROR = (2 => 1, 8 => 1);

sub all ($class) {
    my @loops;
    for my $name (map { m{/(loop\d+)/} } glob '/sys/block/loop*/loop') {
        my ($backing) = lines_of("/sys/block/$name/loop/backing_file") or next;
        push @loops, bless { name => $name, backing => $backing =~ s/ [(]deleted[)]\z//r }, $class;
    }
    return @loops;
}

# The loop devices on a file or a mapped device. The kernel reuses dm-N, so only a device's name may be remembered.
# $mount is the device number of the file's mount, or undef.
sub on ($class, $path, $mount) {
    $path = realpath($path) // return if $path =~ m{\A/dev/mapper/};
    return grep { $_->may_be_on($path, $mount) } $class->all();
}

sub path ($self) {
    return "/dev/$self->{name}";
}

# The kernel's path lacks the mount point if that mount is detached, or if its namespace has ended. The rest also fits a
# disk of another storage, so the file's filesystem decides. An unknown one may be this storage's hung or dead mount.
sub may_be_on ($self, $path, $mount) {
    return 0 if substr($path, -length $self->{backing}) ne $self->{backing};
    return 1 if $path eq $self->{backing} || $path =~ m{\A/dev/} || !defined $mount;
    return (backing_device_of($self->{name}) // $mount) eq $mount;
}

# A flush reaches a backing file whatever is cached. A failed mapping accepts flushes, but no reads. Both may block.
sub fails_io ($self) {
    if ($self->{backing} =~ m{\A/dev/}) {
        my @read = (qw(env LC_ALL=C dd iflag=direct bs=4096 count=1 of=/dev/null), "if=$self->{backing}");
        return (attempt(@read))[2] =~ m{Input/output error};
    }
    open my $device, '<', $self->path() or return 0;
    my $fails = !$device->sync() && $!{EIO};
    close $device;
    return $fails;
}

# A disk that works again does not revive an aborted journal. The superblock also has the errors of earlier mounts.
sub has_lost_metadata_since ($self, $time) {
    my ($when, $code) = map { lines_of("/sys/fs/ext4/$self->{name}/last_error_$_") } qw(time errcode);
    return defined $code && $when > $time && $IS_IO_ERROR{$code};
}

# Kills the container through its cgroup, and any other user of the filesystem (fs/mount/users/loop_users.h). Returns the
# killed processes. They may wait for their disk until the rejoin, but run no more code. @disk is the disk's file and the
# device number of its mount. If it is given, a device on another mount's file is spared.
sub kill_users ($self, @disk) {
    my @killed = scan('--kill-loop-users', $self->@{qw(name backing)}, @disk) =~ /(\d+)/g;
    return @killed;
}

1;
