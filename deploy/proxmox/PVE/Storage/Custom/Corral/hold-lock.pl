#!/usr/bin/perl

# hold-lock.pl PROCESS-NAME FILE shared|alone|loading
#
# Locks the file and exits. A child process keeps the lock until a byte arrives on standard input.
#
# Every holder takes a read lock, and one that must be alone then checks for others. Two that race may both fail, but
# cannot both succeed. The lock is on the image itself, so lockholders=kill also kills the guest if a fence voids it.
#
# A guest survives a fence only if its host was the last to lock or write each image (fs/core/file_stamps.h). So a start that
# is refused takes no lock, and the holder renews its lock when a migration has left it alone.

use v5.36;

use Fcntl qw(F_GETLK F_RDLCK F_SETLK F_UNLCK F_WRLCK O_RDONLY SEEK_SET);
use IO::Select;

use PVE::Storage::Custom::Corral::Daemon;
use PVE::Storage::Custom::Corral::Process qw(attempt);

# qemu locks bytes between 100 and 300, where its locking is enabled (RAW_LOCK_PERM_BASE in block/file-posix.c).
my $BYTE = 1000;

# struct flock on 64-bit Linux.
my $FLOCK = 's s x4 q q i x4';

my $RENEWAL_SECONDS = 5;

my ($name, $path, $mode) = @ARGV;

# The mount makes all writes durable under a lock of exactly one byte (fs/fuse/requests/surviving_files.h).
my $length = $mode eq 'loading' ? 2 : 1;

sub take_lock ($image) {
    my $own = pack $FLOCK, F_RDLCK, SEEK_SET, $BYTE, $length, 0;
    fcntl $image, F_SETLK, $own or die "cannot lock $path: $!\n";
    return;
}

sub check_alone ($image) {
    my $other = pack $FLOCK, F_WRLCK, SEEK_SET, $BYTE, 1, 0;
    fcntl $image, F_GETLK, $other or die "cannot test the locks of $path: $!\n";
    die "$path is in use on another host; is the guest running there?\n" if unpack('s', $other) != F_UNLCK;
    return;
}

sub lock_image ($shared) {
    sysopen my $image, $path, O_RDONLY or die "$path: $!\n";
    check_alone($image) if !$shared;
    take_lock($image);
    check_alone($image) if !$shared;
    return $image;
}

local $0 = $name;

# A stray SIGTERM must not free a running guest's disk. At shutdown, systemd sends one after the guests have stopped,
# and waits for the exit (is-system-running in systemctl(1)).
local $SIG{TERM} = sub (@) {
    my (undef, $state) = eval { attempt(qw(systemctl is-system-running)) };
    exit 0 if ($state // q{}) eq "stopping\n";
};
my $image = PVE::Storage::Custom::Corral::Daemon->detach(sub { lock_image($mode eq 'shared') });
until (IO::Select->new(\*STDIN)->can_read($RENEWAL_SECONDS)) {
    eval { check_alone($image); take_lock($image); 1 } or next;
}
sysread STDIN, my $byte, 1;

# This releases the lock before the exit closes the FIFO.
close $image;
