package PVE::Storage::Custom::Corral::Process;

# Runs commands, and code that may hang, for Proxmox's daemons.

use v5.36;

use Exporter qw(import);
use Fcntl qw(:flock);
use IO::Select;
use JSON::PP qw(decode_json encode_json);
use POSIX ();
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC);

our @EXPORT_OK = qw(attempt run lines_of run_detached scan);

# No lines if the file is gone, as those of a process may be at any time.
sub lines_of ($path) {
    open my $file, '<', $path or return;
    my @lines = map { /\A(.*)/ } readline $file;
    close $file;
    return @lines;
}

my sub contents ($file) {
    seek $file, 0, 0;
    local $/ = undef;
    return readline($file) // q{};
}

my sub temporary_file () {
    open my $file, '+>', undef or die "cannot create a temporary file: $!\n";
    return $file;
}

# Returns whether the command succeeded, its output and its error output. A file handle before the command becomes its
# standard input. The output goes to files, because a daemon that the command starts could keep a pipe open.
sub attempt (@command) {
    my $input = ref $command[0] ? shift @command : temporary_file();
    my ($output, $errors) = (temporary_file(), temporary_file());
    my $child = fork // die "cannot run $command[0]: $!\n";
    if ($child == 0) {
        POSIX::dup2(fileno $input, 0);
        POSIX::dup2(fileno $output, 1);
        POSIX::dup2(fileno $errors, 2);
        eval { exec { $command[0] } @command } or syswrite $errors, "cannot run $command[0]: " . ($@ || "$!\n");
        POSIX::_exit(127);
    }
    my $succeeded = waitpid($child, 0) == $child && $? == 0;
    return ($succeeded, contents($output), contents($errors) =~ s/\s*\z/\n/r);
}

# Returns the output, or dies with the error output.
sub run (@command) {
    my ($succeeded, $output, $errors) = attempt(@command);
    die $errors =~ /\S/ ? $errors : "@command: failed\n" if !$succeeded;
    return $output;
}

# Returns the output of a scan of /proc (fs/mount/users/scan_commands.h). It needs no file, so a full disk stops no guard.
sub scan (@arguments) {
    open my $pipe, q{-|}, 'mount.corral', @arguments or die "cannot run mount.corral: $!\n";
    my $output = do { local $/ = undef; readline $pipe };
    close $pipe or die "mount.corral $arguments[0]: failed\n";
    return $output // q{};
}

# A process that hangs must not keep the caller's locks, sockets or output open. The descriptors are replaced and not
# closed, because Perl still counts them as its own.
my sub leave_caller ($kept) {
    POSIX::setsid();
    chdir q{/};
    POSIX::sigprocmask(POSIX::SIG_SETMASK, POSIX::SigSet->new());
    $SIG{$_} = 'DEFAULT' for qw(ALRM CHLD HUP INT PIPE QUIT TERM);    ## no critic (RequireLocalizedPunctuationVars)
    my @descriptors = map { /(\d+)\z/ } glob '/proc/self/fd/*';
    my $null = POSIX::open('/dev/null', POSIX::O_RDWR);
    POSIX::dup2($null, $_) for grep { $_ != fileno $kept } @descriptors;
    return;
}

my sub work ($lock_file, $seconds, $code) {
    open my $lock, '>>', $lock_file or die "$lock_file: $!\n";
    alarm $seconds + 1;
    flock $lock, LOCK_EX or die "$lock_file: $!\n";
    alarm 0;
    my @result = $code->();
    close $lock;
    return \@result;
}

my sub read_line ($pipe, $seconds) {
    my $deadline = clock_gettime(CLOCK_MONOTONIC) + $seconds;
    my $line = q{};
    while ($line !~ /\n/) {
        my $remaining = $deadline - clock_gettime(CLOCK_MONOTONIC);
        return if $remaining <= 0;
        next if !IO::Select->new($pipe)->can_read($remaining);
        my $bytes = sysread $pipe, $line, 4096, length $line;
        die "a helper process was killed, or could not be forked\n" if defined $bytes && $bytes == 0;
    }
    return $line;
}

# Returns a pipe for the reply. The helper is a grandchild, so nobody has to wait for it.
my sub start_helper ($code) {
    pipe my $reader, my $writer or die "cannot create a pipe: $!\n";
    my $child = fork // die "cannot fork: $!\n";
    if ($child == 0) {
        my $grandchild = fork;
        POSIX::_exit(0) if $grandchild // 1;
        my $results = eval { leave_caller($writer); $code->() };
        syswrite $writer, encode_json($results ? { results => $results } : { error => "$@" }) . "\n";
        POSIX::_exit(0);
    }
    close $writer;
    waitpid $child, 0;
    return $reader;
}

my sub results_in ($line) {
    my $reply = decode_json($line);
    return $reply->{results} // die $reply->{error};
}

# Runs the code in another process, under the lock. Returns a reference to its results, dies with its error, or returns
# nothing after $seconds. The code then continues, because a process in a FUSE request cannot always be killed, and
# Proxmox's own run_fork_with_timeout() would wait for it. A process that does not get the lock in time exits, so a hung
# mount collects only one.
sub run_detached ($lock_file, $seconds, $code) {
    my $reader = start_helper(sub { work($lock_file, $seconds, $code) });
    return results_in(read_line($reader, $seconds) // return);
}

1;
