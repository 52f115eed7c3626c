package PVE::Storage::Custom::Corral::Activation;

# Reserves a guest's disk for this host from its activation to its deactivation, so that no guest runs twice. The
# reservation is a mapping (Mapping.pm) or a file lock (ImageLock.pm). Corral frees both when it has fenced the host.
#
# Proxmox also activates the disks of stopped guests, to resize or back them up, and does not deactivate them. They
# could then not be used on another host. So a disk is also released when it is idle: no process has it open, and all
# processes that activated it are done. A task is done when it exits, but an API daemon serves requests for hours.
#
# A container is killed before its reservation ends (ContainerGuard.pm), and if its disk fails for any other reason.
# A status poll replaces a lock holder or a guard that was killed, or else kills the guest.
#
# Each disk has a record under /run. It lists the disk's file, the kind of reservation and the activating processes, one
# on each line, and perhaps "loading". It is empty while the disk is inactive. Its flock serializes all changes to the
# disk's reservation.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Fcntl qw(:DEFAULT :flock);
use List::Util qw(any);
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC);

use PVE::Storage::Custom::Corral::ContainerGuard;
use PVE::Storage::Custom::Corral::ImageLock;
use PVE::Storage::Custom::Corral::LoopDevice;
use PVE::Storage::Custom::Corral::Mapping;
use PVE::Storage::Custom::Corral::MountTable qw(corral_mount_of);
use PVE::Storage::Custom::Corral::Process qw(attempt lines_of run_detached scan);

# How long a process that is no task, and does not lock the guest, has to open the disk.
my $SECONDS_TO_OPEN = 15;

# The handles of pin() in this process, by the disk's file.
my %pins;

# $kind is "map" or "lock".
sub new ($class, $state_directory, $file, $kind) {
    my $name = "$state_directory/" . sha256_hex($file);
    my $reservation =
        $kind eq 'map'
        ? PVE::Storage::Custom::Corral::Mapping->new($file)
        : PVE::Storage::Custom::Corral::ImageLock->new($file, "$name.fifo");
    my $guard = $file =~ /[.]raw\z/ && PVE::Storage::Custom::Corral::ContainerGuard->new($name, $file);
    my %paths = (record => "$name.disk", file => $file, map { ($_ => "$name.$_") } qw(link mount fifo));
    return bless { %paths, kind => $kind, reservation => $reservation, guard => $guard }, $class;
}

# The PID with its start time (proc_pid_stat(5)), since PIDs are reused. Empty if the process has exited.
my sub identity ($pid) {
    my @fields = split q{ }, join(q{ }, lines_of("/proc/$pid/stat")) =~ s/.*[)]//r;
    return @fields && $fields[0] ne 'Z' ? "$pid $fields[19]" : q{};
}

# A request that attaches or rewrites a disk holds this lock (config_file_lock() in qemu-server and pve-container).
my sub locks_a_guest ($pid) {
    my @paths = map { readlink($_) // () } glob "/proc/$pid/fd/*";
    return any { m{/(?:lock-\d+[.]conf|pve-config-\d+[.]lock)\z} } @paths;
}

# An activator is an identity(), followed by a deadline unless it is a task.
my sub is_at_work ($activator) {
    my ($process, $pid, $deadline) = $activator =~ /\A((\d+) \d+)(?: (\d+))?\z/ or return 0;
    return 0 if identity($pid) ne $process;
    return !defined $deadline || clock_gettime(CLOCK_MONOTONIC) < $deadline || locks_a_guest($pid);
}

my sub live_activators ($self) {
    my (undef, undef, @activators) = lines_of($self->{record});
    return grep { is_at_work($_) } @activators;
}

# The paths that processes and loop devices have open. Each PID has the device number of the file's mount. The scan
# sends no request to the mount.
my sub open_paths () {
    my %paths;
    my @fields = scan('--list-open-files') =~ /([^\0]*)\0/g;
    while (my ($pid, $name, $mount, $path) = splice @fields, 0, 4) {
        $paths{$path}->{$pid} = $mount if $name ne PVE::Storage::Custom::Corral::ImageLock::process_name();
    }
    return { by_processes => \%paths, by_loops => [PVE::Storage::Custom::Corral::LoopDevice->all()] };
}

my sub is_open ($self, $open) {
    my $path = $self->{reservation}->opened_as();
    my $mount = readlink $self->{mount};
    return $open->{by_processes}->{$path} || any { $_->may_be_on($path, $mount) } $open->{by_loops}->@*;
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

# A failed mapping is no longer listed, so a link remembers its device. The link's mtime is that of the reservation.
# A second link has the mount's device number, since a dead mount may be replaced.
my sub note_reservation ($self) {
    unlink $self->@{qw(link mount)};
    if (my ($mount) = (corral_mount_of($self->{file}) // q{}) =~ /\A(\d+:\d+)\z/) {
        symlink $mount, $self->{mount} or die "$self->{mount}: $!\n";
    }
    symlink $self->{reservation}->path(), $self->{link} or die "$self->{link}: $!\n";
    return;
}

# None unless this host has reserved the disk.
my sub loops_on_disk ($self) {
    my $path = readlink($self->{link}) // return;
    return PVE::Storage::Custom::Corral::LoopDevice->on($path, scalar readlink $self->{mount});
}

my sub is_loading ($self) {
    return any { $_ eq 'loading' } lines_of($self->{record});
}

my sub has_lost_lock ($self) {
    return $self->{kind} eq 'lock' && -l $self->{link} && !$self->{reservation}->is_held();
}

my sub log_error ($message) {
    attempt(qw(logger -t corral-pve -p daemon.err), $message);
    return;
}

my sub kill_container ($self, $reason) {
    my @killed = map { $_->kill_users() } loops_on_disk($self) or return;
    return log_error("$self->{file} $reason; killed its container: @killed");
}

# In another mount namespace, the same path may name another file.
my sub kill_openers ($self) {
    my $file = $self->{file};
    my $mount = corral_mount_of($file) // return;
    my $openers = open_paths()->{by_processes}->{$file} // return;
    my @killed = grep { $openers->{$_} eq $mount } keys $openers->%* or return;
    kill 'KILL', @killed;
    return log_error("$file has lost its lock; killed the processes that had it open: @killed");
}

# The sublease covers the reservation only if the host was not fenced between the two.
my sub start_guard ($self) {
    return if eval {
        my $lost = "$self->{file} is no longer reserved for this host; see corral status, and try again\n";
        my $path = $self->{reservation}->held_path() // die $lost;
        $self->{guard}->start($path, $self->{kind} eq 'lock' ? $self->{fifo} : ());
        return 1 if $self->{reservation}->is_held();
        $self->{guard}->stop();
        die $lost;
    };
    my $error = $@;
    kill_container($self, 'has no guard');
    die $error;
}

# Returns the loop devices that have failed for good. Only an I/O error proves that, because a mapping also seems to be
# gone while its mount does not reply.
my sub kill_users_if_failed ($self) {
    my @loops = loops_on_disk($self) or return;
    my ($is_held, $since) = ($self->{reservation}->is_held(), (lstat $self->{link})[9] || time);
    my @failed = grep { $_->has_lost_metadata_since($since) || (!$is_held && $_->fails_io()) } @loops;
    if (my @killed = map { $_->kill_users() } @failed) {
        log_error("$self->{file} has failed; killed the container or the processes that used it: @killed");
    }
    return @failed;
}

my sub release_unless_open ($self, $file) {
    if ($self->{reservation}->is_held()) {
        return if is_open($self, open_paths());
        $self->{reservation}->release();
    } elsif (loops_on_disk($self) || (has_lost_lock($self) && is_open($self, open_paths()))) {

        # The record stays for replace_daemons() and stop_failed_containers().
        return;
    }
    $self->{guard}->stop() if $self->{guard};
    unlink $self->@{qw(link mount)};
    write_record($self, $file);
    return;
}

# Dies if another host has the disk, unless the "mode" is "shared". With "loading" instead of "alone", writes are
# faster, but do not survive a fence until the next activation. "by_task" says that the caller exits when it is done.
sub activate ($self, %how) {
    $self->unpin();
    my $file = lock_record($self, LOCK_EX);
    my @activators = live_activators($self);
    kill_container($self, 'has lost its lock') if has_lost_lock($self);

    # pve-container would mount the same loop device again (run_with_loopdev() in PVE/LXC.pm).
    if (my @failed = map { $_->path() } kill_users_if_failed($self)) {
        die "$self->{file} has failed under @failed; try again when its container has stopped, or unmount it\n";
    }

    # An idle reservation proves nothing, because it may be left from a migration and shared with the guest's host.
    my $was_loading = is_loading($self);
    release_unless_open($self, $file) if !@activators || $was_loading;
    my $own = join q{ }, identity($$), $how{by_task} ? () : int(clock_gettime(CLOCK_MONOTONIC) + $SECONDS_TO_OPEN);
    my @loading = $how{mode} eq 'loading' || ($was_loading && $self->{reservation}->is_held()) ? 'loading' : ();
    write_record($self, $file, $self->@{qw(file kind)}, (grep { !/\A$$ / } @activators), $own, @loading);
    if (!$self->{reservation}->is_held()) {
        $self->{reservation}->acquire($how{mode});
        unlink $self->{link};
    }
    note_reservation($self) if !-l $self->{link};
    start_guard($self) if $self->{guard} && !$self->{guard}->is_valid();
    return;
}

# The file or device for a container, or nothing unless the disk is reserved and guarded.
sub guarded_path ($self) {
    my $path = $self->{reservation}->held_path() // return;
    return $self->{guard}->is_valid() ? $path : ();
}

# The mount kills only a lock's holders. qemu does not use this byte, and a lock on it lets the image survive a fence
# (announces_image() in fs/fuse/requests/surviving_files.cpp). An OFD lock outlasts the close of other descriptors.
my sub lock_pin ($handle, $path) {
    my ($F_OFD_SETLK, $byte) = (37, 299);
    my $lock = pack 's s x4 q q i x4', Fcntl::F_RDLCK(), Fcntl::SEEK_SET(), $byte, 1, 0;
    fcntl $handle, $F_OFD_SETLK, $lock or die "cannot lock $path: $!\n";
    return;
}

# Like guarded_path(), and keeps the disk open in this process, which may stall before it uses the path. If a fence then
# voids the lock, the mount kills this process before it serves again. An open device fails, and keeps its number.
sub pin ($self) {
    my $path = $self->guarded_path() // return;
    sysopen my $handle, $path, O_RDONLY or die "$path: $!\n";
    lock_pin($handle, $path) if -f $handle;
    $self->guarded_path() // return;
    $pins{ $self->{file} } = $handle;
    return $path;
}

sub unpin ($self) {
    delete $pins{ $self->{file} };
    return;
}

# A disk that is still open is released later, when it is idle.
sub deactivate ($self) {
    $self->unpin();
    release_unless_open($self, lock_record($self, LOCK_EX));
    return;
}

my sub active_disks ($class, $state_directory) {
    my @records = grep { $_->@* >= 2 } map { [lines_of($_)] } glob "$state_directory/*.disk";
    return map { $class->new($state_directory, $_->@[0, 1]) } @records;
}

sub stop_failed_containers ($class, $state_directory) {
    kill_users_if_failed($_) for grep { $_->{guard} } active_disks($class, $state_directory);
    return;
}

# A loop device gets no new lock, because a fence may have ended the old one, and the device would then seem healthy.
my sub replace_holder ($self, $file) {
    if (loops_on_disk($self)) {
        kill_container($self, 'has lost its lock');
        return kill_openers($self);
    }
    return release_unless_open($self, $file) if !live_activators($self) && !is_open($self, open_paths());
    if (eval { $self->{reservation}->acquire(is_loading($self) ? 'loading' : 'alone'); 1 }) {
        return log_error("$self->{file} had lost its lock, and is locked again");
    }
    my $error = $@;
    kill_openers($self);
    return log_error($error);
}

my sub lacks_guard ($self) {
    return $self->{guard} && !$self->{guard}->is_running();
}

my sub repair ($self) {
    my $file = lock_record($self, LOCK_EX | LOCK_NB) or return;
    replace_holder($self, $file) if has_lost_lock($self);
    if ($self->{reservation}->is_held()) {

        # An activation may have been killed before it made the link or the guard.
        note_reservation($self) if !-l $self->{link};
        start_guard($self) if lacks_guard($self);
    } elsif (lacks_guard($self)) {
        kill_container($self, 'has no guard');
    }
    return;
}

# Each disk has its own process, because a new lock waits for the mount, and must not delay the kill of another guest.
sub replace_daemons ($class, $state_directory) {
    for my $self (active_disks($class, $state_directory)) {
        next if -l $self->{link} && !has_lost_lock($self) && !lacks_guard($self);
        run_detached("$self->{record}.repair", 0, sub { eval { repair($self); 1 } or log_error($@) });
    }
    return;
}

# A failure affects no other disk, and the next call tries again.
sub release_idle ($class, $state_directory) {
    my $open;
    for my $self (active_disks($class, $state_directory)) {

        # One scan rules out the disks of running guests. It is repeated under the lock for the others.
        next if live_activators($self) || is_open($self, $open //= open_paths());
        my $file = lock_record($self, LOCK_EX | LOCK_NB) or next;
        next if live_activators($self);
        eval { release_unless_open($self, $file); 1 } or warn $@;
    }
    return;
}

1;
