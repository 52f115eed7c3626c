package PVE::Storage::Custom::Corral::Daemon;

# A small process that serves one active disk. Its standard input is a FIFO, so the FIFO has a reader exactly as long as
# the process lives, and a byte ends it.

use v5.36;

use Fcntl qw(O_NONBLOCK O_RDWR O_WRONLY);
use File::Basename qw(dirname);
use POSIX qw(mkfifo);
use Time::HiRes qw(sleep);

use PVE::Storage::Custom::Corral::Process qw(run);

my $SCRIPTS = dirname(__FILE__);

sub new ($class, $fifo) {
    return bless { fifo => $fifo }, $class;
}

my sub open_for_writing ($self) {
    sysopen my $fifo, $self->{fifo}, O_WRONLY | O_NONBLOCK or return;
    return $fifo;
}

sub is_running ($self) {
    return defined scalar open_for_writing($self);
}

# Returns when the script's detach() has succeeded, or dies with its error.
sub start ($self, $description, $script, @arguments) {
    mkfifo($self->{fifo}, oct 600) or $!{EEXIST} or die "$self->{fifo}: $!\n";
    sysopen my $fifo, $self->{fifo}, O_RDWR or die "$self->{fifo}: $!\n";
    my @command = ('/usr/bin/perl', "-I$SCRIPTS/../../../..", "$SCRIPTS/$script", @arguments);

    # The daemon must not be killed with the caller's systemd unit.
    run($fifo, 'mount.corral', '--run-in-scope', $description, @command);
    return;
}

sub stop ($self) {
    my $fifo = open_for_writing($self) or return;
    local $SIG{PIPE} = 'IGNORE';
    syswrite $fifo, "\n";
    sleep 0.01 while $self->is_running();
    return;
}

# The daemon also works without this privilege.
my sub avoid_oom_killer () {
    open my $score, '>', '/proc/self/oom_score_adj' or return;
    print {$score} "-1000\n";
    close $score;
    return;
}

# For the script. Runs the code in a child process, and returns its result there. The parent then exits.
sub detach ($class, $prepare) {
    pipe my $from_child, my $to_parent or die "cannot create a pipe: $!\n";
    my $child = fork // die "cannot fork: $!\n";
    if ($child != 0) {
        close $to_parent;
        exit 0 if readline $from_child;

        # The FIFO must have no reader when the failure is reported.
        waitpid $child, 0;
        exit 1;
    }

    # Proxmox kills a task's whole process group when it is stopped.
    POSIX::setsid();
    chdir q{/};
    avoid_oom_killer();
    my $result = $prepare->();
    syswrite $to_parent, "ready\n";
    return $result;
}

1;
