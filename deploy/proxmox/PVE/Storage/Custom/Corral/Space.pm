package PVE::Storage::Custom::Corral::Space;

# Keeps one disk's allocation from filling the volume, which would stop every guest that has a thin disk.

use v5.36;

use Exporter qw(import);
use Fcntl qw(:flock O_RDONLY);
use File::Basename qw(dirname);
use Filesys::Df qw(df);
use List::Util qw(max min);

use PVE::Storage::Custom::Corral::Process qw(attempt run);

our @EXPORT_OK = qw(check_fits fill_holes unallocated_bytes warn_unless_fits);

# A part of the volume is left to the thin disks.
my $RESERVED_SHARE = 0.02;
my $MOST_RESERVED_BYTES = 1 << 30;

# An indirect block of 4 KiB has 509 pointers.
my $METADATA_SHARE = 1 / 500;
my $STEP_BYTES = 1 << 30;
my $SEEK_HOLE = 4;    # lseek(2)

my sub readable ($bytes) {
    return $bytes < 1 << 30 ? sprintf('%.1f MiB', $bytes / (1 << 20)) : sprintf('%.1f GiB', $bytes / (1 << 30));
}

my sub usable_bytes ($directory) {
    my $space = df($directory, 1) // die "$directory: $!\n";
    my $reserved = min($space->{blocks} * $RESERVED_SHARE, $MOST_RESERVED_BYTES);
    return max($space->{bavail} - $reserved, 0) / (1 + $METADATA_SHARE);
}

sub unallocated_bytes ($file) {
    my ($size, $sectors) = (stat $file)[7, 12] or return 0;
    return max($size - $sectors * 512, 0);
}

# $promised is the space that other disks will take at their first use.
sub check_fits ($directory, $what, $bytes, $promised = 0) {
    my $usable = max(usable_bytes($directory) - $promised, 0);
    return if $bytes <= $usable;
    my ($needed, $available) = map { readable($_) } $bytes, $usable;
    my $others = $promised ? ' beside ' . readable($promised) . ' for raw disks that were not used yet' : q{};
    die "not enough space for $what: it needs $needed, and $available are available$others; "
        . "choose a smaller size, free some space, or see corral-grow(8)\n";
}

sub warn_unless_fits ($directory, $what, $bytes) {
    my $usable = usable_bytes($directory);
    return if $bytes <= $usable;
    my ($needed, $available) = map { readable($_) } $bytes, $usable;
    warn "WARNING: $what can grow by $needed, but only $available are available; "
        . "a full volume stops all guests that have thin disks\n";
    return;
}

# Allocates the whole file, and then runs the code. If either fails, the new blocks are freed again.
#
# The flock excludes another host's attempt. A fenced host does not rejoin while it is held, so the blocks cannot be
# freed after another host has started the guest.
sub fill_holes ($file, $code) {
    sysopen my $image, $file, O_RDONLY or die "$file: $!\n";
    flock $image, LOCK_EX | LOCK_NB
        or die $!{EWOULDBLOCK} ? "$file is in use on another host, which is allocating it\n" : "$file: $!\n";
    my $size = -s $image;
    my $first = 0 + (sysseek($image, 0, $SEEK_HOLE) // die "$file: $!\n");
    my $end = $first;
    my $done = eval {
        while ($end < $size) {

            # Other guests and hosts allocate meanwhile.
            check_fits(dirname($file), $file, unallocated_bytes($image));
            my $start = $end;
            $end = min($start + $STEP_BYTES, $size);
            run('fallocate', '-o', $start, '-l', $end - $start, $file);
        }
        $code->();
        1;
    };
    return if $done;
    my $error = $@;
    die $error if $end == $first;

    # This frees only blocks of zeros, so an imported image keeps its data.
    my ($freed, undef, $reason) = attempt(qw(fallocate --dig-holes -o), $first, '-l', $end - $first, $file);
    die $freed ? $error : "$error$file keeps its new blocks: $reason";
}

1;
