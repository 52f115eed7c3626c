package PVE::Storage::Custom::Corral::ContainerGuard;

# Kills the container on a raw disk before another host can get the disk. A container would otherwise go on serving from
# its caches, beside its successor. Proxmox does not tell a plugin what a disk is for, so every raw disk has a guard. It
# harms no VM, because qemu uses no loop device.
#
# The guard is a daemon (guard-container.pl) with a sublease. When that ends, the guard has expired for good. It goes on
# killing until it is stopped, because a container may just be starting.

use v5.36;

use IO::Select;
use POSIX ();
use Time::HiRes qw(sleep);

use PVE::Storage::Custom::Corral::Daemon;
use PVE::Storage::Custom::Corral::LoopDevice;
use PVE::Storage::Custom::Corral::MountTable qw(corral_mount_of);
use PVE::Storage::Custom::Corral::Process qw(attempt);
use PVE::Storage::Custom::Corral::Sublease;

my $SCAN_SECONDS = 0.5;
my $RETRY_SECONDS = 0.05;
my $HIGHEST_PRIORITY = -20;

# mlockall(2) on x86-64, with MCL_CURRENT, MCL_FUTURE and MCL_ONFAULT.
my ($SYS_MLOCKALL, $LOCK_ON_FAULT) = (151, 7);

# A start can wait for a rejoin, but a container that already runs is unguarded meanwhile.
my %SECONDS_TO_ACQUIRE = (stopped => 60, running => 5);

# $name is the prefix of the disk's files under /run.
sub new ($class, $name, $file) {
    my $daemon = PVE::Storage::Custom::Corral::Daemon->new("$name.guard");
    return bless { name => $name, file => $file, daemon => $daemon, valid => "$name.valid" }, $class;
}

sub is_running ($self) {
    return $self->{daemon}->is_running();
}

sub is_valid ($self) {
    return $self->is_running() && -l $self->{valid};
}

# $path is the file or its mapped device. The guard also expires with the daemon of $holder_fifo, if that is given.
sub start ($self, $path, @holder_fifo) {
    $self->stop();
    my @arguments = ($self->@{qw(name file)}, $path, @holder_fifo);
    $self->{daemon}->start("Guard of $self->{file}", 'guard-container.pl', @arguments);
    return;
}

sub stop ($self) {
    $self->{daemon}->stop();
    unlink $self->{valid};
    return;
}

# The rest runs in the daemon.

my sub is_stopped_within ($seconds) {
    return IO::Select->new(\*STDIN)->can_read($seconds) && sysread STDIN, my $byte, 1;
}

my sub prepare ($self, $path) {

    # A busy container must not starve its guard, or push it into swap. The guard also works without these privileges.
    setpriority 0, 0, $HIGHEST_PRIORITY;
    syscall $SYS_MLOCKALL, $LOCK_ON_FAULT if (POSIX::uname())[4] eq 'x86_64';
    $self->{mount} = corral_mount_of($self->{file})
        // die "$self->{file} is not on a Corral mount; activate the storage\n";
    my @loops = PVE::Storage::Custom::Corral::LoopDevice->on($path, $self->{mount});
    my $seconds = $SECONDS_TO_ACQUIRE{ @loops ? 'running' : 'stopped' };
    my $sublease = eval { PVE::Storage::Custom::Corral::Sublease->acquire($self->{mount}, $seconds) }
        or die "cannot guard $self->{file} (see corral status): $@";
    symlink $self->{mount}, $self->{valid} or die "$self->{valid}: $!\n";
    return $sublease;
}

my sub log_error ($self, $message) {
    return eval { attempt(qw(logger -t corral-pve -p daemon.err), "$self->{file}: $message") };
}

# The sublease must not be released before a kill has succeeded, even if the host cannot fork for a while.
my sub kill_container ($self, $path) {
    my $kill = sub {
        my @loops = PVE::Storage::Custom::Corral::LoopDevice->on($path, $self->{mount});
        return [map { $_->kill_users($self->@{qw(file mount)}) } @loops];
    };
    my ($killed, %logged);
    until ($killed = eval { $kill->() }) {
        log_error($self, "cannot kill its container yet: $@") if !$logged{$@}++;
        sleep $RETRY_SECONDS;
    }
    return $killed->@*;
}

sub serve ($self, $path, $holder_fifo = undef) {
    my $holder = $holder_fifo && PVE::Storage::Custom::Corral::Daemon->new($holder_fifo);
    my $sublease = PVE::Storage::Custom::Corral::Daemon->detach(sub { prepare($self, $path) });
    return if eval {
        until (is_stopped_within($sublease->seconds_to_renewal())) {
            die "the holder of its lock has exited\n" if $holder && !$holder->is_running();
            $sublease->renew();
        }
        1;
    };
    chomp(my $reason = $@);
    unlink $self->{valid};
    my @killed = kill_container($self, $path);
    $sublease->release();
    my %logged;
    while (1) {
        if (my @new = grep { !$logged{$_}++ } @killed) {
            log_error($self, "$reason; killed its container: @new");
        }
        last if is_stopped_within($SCAN_SECONDS);
        @killed = kill_container($self, $path);
    }
    return;
}

1;
