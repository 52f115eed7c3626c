package PVE::Storage::Custom::Corral::LoopDevice;

# A loop device with a container's filesystem. pve-container uses one for every raw disk of a storage that has a path,
# even if the disk is a block device (__mountpoint_mount() in PVE/LXC.pm). The kernel then has the disk open and no
# process has, so lockholders=kill does not find the container.

use v5.36;

use Cwd qw(realpath);
use IO::Handle;
use List::Util qw(any none);
use POSIX ();

use PVE::Storage::Custom::Corral::BackingDevice qw(backing_device_of);
use PVE::Storage::Custom::Corral::MountTable qw(corral_mount_of mounts_of root_of);
use PVE::Storage::Custom::Corral::Process qw(attempt lines_of run_past_hangs);

my $O_PATH = oct 10_000_000;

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

my sub mount_id_in ($fdinfo) {
    return map { /\Amnt_id:\s*(\d+)/ } lines_of($fdinfo);
}

# exec(2) may wait for a hung mount, and the links in /proc/PID then wait too (base/process_state.h). Such a process has
# memory, but no text yet.
my sub is_in_exec ($pid) {
    return any { /\A[1-9]\d* \d+ \d+ 0 / } lines_of("/proc/$pid/statm");
}

# A process has one PID for each level of PID namespaces.
my sub pid_levels ($pid) {
    my @ids = map { /\d+/g } grep { /\ANSpid:/ } lines_of("/proc/$pid/status");
    return scalar @ids;
}

# Without a stat(2), which could hang on any other filesystem.
my sub mounts_used_by ($pid) {
    my @ids = map { mount_id_in($_) } glob "/proc/$pid/fdinfo/*";
    return @ids if is_in_exec($pid);
    for my $link (qw(root cwd exe)) {
        my $descriptor = 0 + (POSIX::open("/proc/$pid/$link", $O_PATH) // next);
        push @ids, mount_id_in("/proc/self/fdinfo/$descriptor");
        POSIX::close($descriptor);
    }
    return @ids;
}

# Groups the processes by their mount table. All guards of a host scan at once, so each table is read only once.
my sub mount_views () {
    my %views;
    for my $pid (grep { $_ != 1 && $_ != $$ } map { /(\d+)\z/ } glob '/proc/[0-9]*') {

        # A process whose links cannot be read gets a view of its own.
        my ($namespace, $root) = is_in_exec($pid) ? ($pid, q{}) : map { scalar readlink "/proc/$pid/$_" } qw(ns/mnt root);
        next if !defined $namespace || !defined $root;
        my $view = $views{"$namespace $root"} //= { namespace => $namespace, mounts => [] };
        $view->{mounts} = [mounts_of($pid)] if !$view->{mounts}->@*;
        push $view->{pids}->@*, $pid;
    }
    return values %views;
}

# The backing file's path is that of the mount namespace that has set up the device, where it may name another mount.
my sub see_another_mount ($views, $file, $mount) {
    my %is_own = map { $_ => 1 } $mount, corral_mount_of($file, mounts_of('self')) // ();
    my @seen = map { corral_mount_of($file, $_->{mounts}->@*) // () } $views->@*;
    return @seen && none { $is_own{$_} } @seen;
}

# All processes of a container that has the filesystem mounted, and any other process that uses it. A process with the
# host's root directory may merely have inherited the mount.
my sub users ($self, @disk) {
    my ($number) = lines_of("/sys/block/$self->{name}/dev") or return;
    my ($own_root, $own_levels) = (root_of(mounts_of('self')), pid_levels('self'));
    my @views = mount_views();
    my (%is_its_mount, %is_its_namespace, %is_contained);
    for my $view (@views) {
        my @ids = map { $_->[0] } grep { $_->[2] eq $number } $view->{mounts}->@* or next;
        $is_its_mount{$_} = 1 for @ids;
        $is_its_namespace{ $view->{namespace} } = 1;
        next if root_of($view->{mounts}->@*) eq $own_root;
        $is_contained{$_} = pid_levels($_) > $own_levels for $view->{pids}->@*;
    }
    @views = grep { $is_its_namespace{ $_->{namespace} } } @views;
    return if @disk && see_another_mount(\@views, @disk);
    return grep { $is_contained{$_} || any { $is_its_mount{$_} } mounts_used_by($_) } map { $_->{pids}->@* } @views;
}

# A scan holds references to other processes' mounts (mounts_open_common() in fs/proc_namespace.c). If any container
# exits meanwhile, the scanner may drop the last one. It then unmounts that filesystem (mntput_no_expire() in
# fs/namespace.c), and waits for a disk whose mount waits for the guard. So the caller scans only if no helper can.
my sub users_by_helper ($self, @disk) {
    my $scan = sub { users($self, @disk) };
    my $found = eval { run_past_hangs($scan) } // [$scan->()];
    return grep { $_ != $$ } map { /\A(\d+)\z/ } $found->@*;
}

# lxc-start exits with its container, and must clean up first.
my sub kill_once ($self, @disk) {
    my @killed = grep { join(q{}, lines_of("/proc/$_/comm")) ne 'lxc-start' } users_by_helper($self, @disk);

    # The device of a container that has just stopped may belong to another by now.
    return if !any { $_->{name} eq $self->{name} && $_->{backing} eq $self->{backing} } ref($self)->all();
    kill 'KILL', @killed;
    return @killed;
}

# Returns the killed processes. They may wait for their disk until the rejoin, but run no more code. @disk is the disk's
# file and the device number of its mount. If it is given, a device on another mount's file is spared.
sub kill_users ($self, @disk) {

    # The processes may fork, so this scans until none is new.
    my %killed;
    1 while grep { !$killed{$_}++ } kill_once($self, @disk);
    return keys %killed;
}

1;
