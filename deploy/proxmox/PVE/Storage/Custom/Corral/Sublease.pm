package PVE::Storage::Custom::Corral::Sublease;

# A sublease of this host's cluster lease (fs/mount/users/subleases.h). No other host gets this host's disks until the sublease
# has expired or is released. Nothing here touches the mount or blocks past the expiry.
#
# A single-node mount has no lease. Its sublease lasts until the mount revokes it, or exits.

use v5.36;

use Fcntl qw(:DEFAULT :flock);
use IO::Select;
use JSON::PP qw(decode_json);
use List::Util qw(max min);
use POSIX ();
use Socket qw(AF_UNIX MSG_NOSIGNAL SOCK_NONBLOCK SOCK_STREAM pack_sockaddr_un);
use Time::HiRes qw(clock_gettime sleep CLOCK_MONOTONIC);

# From include/uapi/asm-generic/unistd.h. x86-64 has the same numbers.
my ($SYS_PIDFD_OPEN, $SYS_PIDFD_GETFD) = (434, 438);

my $SECONDS_TO_REPLY = 60;
my $RENEWAL_SECONDS = 0.5;
my $RETRY_SECONDS = 0.05;

my sub now () {
    return clock_gettime(CLOCK_MONOTONIC);
}

my sub remaining ($self) {
    return defined $self->{expiry} ? max(0, $self->{expiry} - now()) : $SECONDS_TO_REPLY;
}

# Returns nothing without a reply. An upgrade closes the connections, but keeps the socket listening. Each request has
# its own connection, because the mount serves only 32 at a time.
my sub request ($self, $command) {
    socket my $socket, AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0 or return;
    if (!connect $socket, pack_sockaddr_un("$self->{name}.sock")) {
        die "the mount process has exited\n" if $!{ECONNREFUSED} || $!{ENOENT};
        return;
    }
    send $socket, qq({"command": "$command"}\n), MSG_NOSIGNAL or return;
    my $line = q{};
    while ($line !~ /\n/) {
        IO::Select->new($socket)->can_read(remaining($self)) or return;
        sysread $socket, $line, 65_536, length $line or return;
    }
    return decode_json($line);
}

my sub request_lease ($self) {
    my $reply = request($self, 'lease') // return;
    return $reply if $reply->{ok};
    die "the mount runs release 0.2.0 or older; upgrade it to release 0.4.0 first, or unmount it\n"
        if $reply->{error} =~ /"lease" is not known/;
    die "$reply->{error}\n";
}

my sub close_port ($self) {
    POSIX::close(delete $self->{port} // return);
    return;
}

# An upgrade or a loss may change the descriptor's meaning, so a second reply must confirm the copy.
my sub keep_port_open ($self, $lease) {
    my $process = syscall $SYS_PIDFD_OPEN, 0 + $lease->{pid}, 0;
    die "cannot open the mount process: $!\n" if $process < 0;
    my $port = syscall $SYS_PIDFD_GETFD, $process, 0 + $lease->{listener}, 0;
    die "cannot share the mount process's socket: pidfd_getfd: $!\n" if $port < 0 && !$!{EBADF};
    POSIX::close($process);
    return 0 if $port < 0;
    $self->{port} = $port;
    my $again = request_lease($self) // {};
    close_port($self) if grep { ($again->{$_} // q{}) ne $lease->{$_} } qw(pid incarnation listener);
    return defined $self->{port};
}

# Returns whether the mount has renewed the sublease. Dies with the reason if the sublease has ended.
sub renew ($self) {
    die "the volume is being unmounted, or the cluster has lost this host\n" if !(stat $self->{file})[3];
    die "the mount has not renewed this host's lease in time\n" if !remaining($self);
    my $asked = now();
    my $lease = request_lease($self) // return 0;
    my $incarnation = join q{ }, $lease->{pid}, $lease->{incarnation} // ();
    die "the cluster has lost this host\n" if ($self->{incarnation} //= $incarnation) ne $incarnation;
    if (!defined $lease->{remaining_ms}) {
        delete $self->{expiry};
        return 1;
    }
    return 0 if $lease->{remaining_ms} <= 0;
    $self->{expiry} = $asked + $lease->{remaining_ms} / 1000;
    return defined $self->{port} || keep_port_open($self, $lease);
}

sub seconds_to_renewal ($self) {
    return min($RENEWAL_SECONDS, remaining($self) / 8);
}

# $mount is the mount's device number, as MAJOR:MINOR. Dies if the mount grants no sublease within $seconds.
sub acquire ($class, $mount, $seconds) {
    my $name = "/run/corral/$mount";
    sysopen my $file, "$name.sublease", O_RDONLY | O_CREAT, oct 600 or die "$name.sublease: $!\n";
    flock $file, LOCK_SH or die "$name.sublease: $!\n";
    my $self = bless { name => $name, file => $file, expiry => now() + $seconds }, $class;
    sleep $RETRY_SECONDS until $self->renew();
    return $self;
}

sub release ($self) {
    close_port($self);
    close $self->{file};
    return;
}

1;
