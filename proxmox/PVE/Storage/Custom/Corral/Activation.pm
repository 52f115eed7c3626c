package PVE::Storage::Custom::Corral::Activation;

# Reserves a guest's disk for this host from its activation to its deactivation, so that no guest runs twice. The
# reservation is a mapping (Mapping.pm) or a file lock (ImageLock.pm). Corral frees both when it has fenced the host.
#
# Proxmox also activates the disks of stopped guests, to resize or back them up, and does not deactivate them. They
# could then not be used on another host. So a disk is also released when it is idle: no process has it open, and all
# processes that activated it have exited.
#
# Each disk has a record under /run. It lists the disk's file, the kind of reservation and the activating processes, one
# on each line. It is empty while the disk is inactive. Its flock serializes all changes to the disk's reservation.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Fcntl qw(:DEFAULT :flock);
use List::Util qw(any uniq);

use PVE::Storage::Custom::Corral::ImageLock;
use PVE::Storage::Custom::Corral::Mapping;

# $kind is "map" or "lock".
sub new ($class, $state_directory, $file, $kind) {
    my $name = "$state_directory/" . sha256_hex($file);
    my $reservation =
        $kind eq 'map'
        ? PVE::Storage::Custom::Corral::Mapping->new($file)
        : PVE::Storage::Custom::Corral::ImageLock->new($file, "$name.fifo");
    return bless { record => "$name.disk", file => $file, kind => $kind, reservation => $reservation }, $class;
}

# No lines if the file is gone, as those of a process may be at any time.
my sub lines_of ($path) {
    open my $file, '<', $path or return;
    my @lines = map { /\A(.*)/ } readline $file;
    close $file;
    return @lines;
}

# The PID with its start time (proc_pid_stat(5)), since PIDs are reused. Empty if the process has exited.
my sub identity ($pid) {
    my @fields = split q{ }, join(q{ }, lines_of("/proc/$pid/stat")) =~ s/.*[)]//r;
    return @fields && $fields[0] ne 'Z' ? "$pid $fields[19]" : q{};
}

my sub live_activators ($self) {
    my (undef, undef, @activators) = lines_of($self->{record});
    return grep { /\A(\d+) / && identity($1) eq $_ } @activators;
}

# The paths that processes and loop devices have open. Reading the links sends no request to the mount.
my sub open_paths () {
    my %paths;
    for my $process (glob '/proc/[0-9]*') {
        next if any { $_ eq PVE::Storage::Custom::Corral::ImageLock::process_name() } lines_of("$process/comm");
        opendir my $descriptors, "$process/fd" or next;
        $paths{ readlink("$process/fd/$_") // q{} } = 1 for readdir $descriptors;
        closedir $descriptors;
    }
    return { by_processes => \%paths, by_loops => [map { lines_of($_) } glob '/sys/block/loop*/loop/backing_file'] };
}

# A container's loop device was set up in another mount namespace, so its path may lack the mount point.
my sub is_open ($self, $open) {
    my $path = $self->{reservation}->opened_as();
    return $open->{by_processes}->{$path} || any { substr($path, -length) eq $_ } $open->{by_loops}->@*;
}

my sub lock_record ($self, $mode) {
    sysopen my $file, $self->{record}, O_RDWR | O_CREAT or die "$self->{record}: $!\n";
    until (flock $file, $mode) {
        return if $!{EWOULDBLOCK};
        die "$self->{record}: $!\n" if !$!{EINTR};
    }
    return $file;
}

my sub write_record ($self, $file, @lines) {
    my $text = join q{}, map { "$_\n" } @lines;
    sysseek $file, 0, 0;
    (syswrite($file, $text) // -1) == length $text and truncate $file, length $text or die "$self->{record}: $!\n";
    return;
}

my sub release_unless_open ($self, $file) {
    if ($self->{reservation}->is_held()) {
        return if is_open($self, open_paths());
        $self->{reservation}->release();
    }
    write_record($self, $file);
    return;
}

# Dies if another host has the disk, unless "shared" is true.
sub activate ($self, %how) {
    my $file = lock_record($self, LOCK_EX);
    my @activators = live_activators($self);

    # An idle reservation proves nothing, because it may be left from a migration and shared with the guest's host.
    release_unless_open($self, $file) if !@activators;
    write_record($self, $file, $self->@{qw(file kind)}, uniq(@activators, identity($$)));
    $self->{reservation}->acquire($how{shared}) if !$self->{reservation}->is_held();
    return;
}

# A disk that is still open is released later, when it is idle.
sub deactivate ($self) {
    release_unless_open($self, lock_record($self, LOCK_EX));
    return;
}

# A failure affects no other disk, and the next call tries again.
sub release_idle ($class, $state_directory) {
    my $open;
    for my $path (glob "$state_directory/*.disk") {
        my ($name, $kind) = lines_of($path) or next;
        my $self = $class->new($state_directory, $name, $kind // next);

        # One scan rules out the disks of running guests. It is repeated under the lock for the others.
        next if live_activators($self) || is_open($self, $open //= open_paths());
        my $file = lock_record($self, LOCK_EX | LOCK_NB) or next;
        next if live_activators($self);
        eval { release_unless_open($self, $file); 1 } or warn $@;
    }
    return;
}

1;
