package PVE::Storage::Custom::Corral::Mount;

# This host's mount of one storage. No method waits longer than its caller allows: whatever touches the mount runs in a
# detached process.

use v5.36;

use Cwd qw(realpath);
use File::Basename qw(basename dirname);
use File::Path qw(make_path);
use Filesys::Df qw(df);

use PVE::Storage::Custom::Corral::Activation;
use PVE::Storage::Custom::Corral::Process qw(run run_detached);

# onloss=wait: guests pause while their host is fenced, and continue when it has rejoined.
# lockholders=kill: a guest that cannot continue is killed, because the host's other guests would wait for it.
my @GUEST_OPTIONS = qw(noatime _netdev onloss=wait lockholders=kill);

# See FILES in mount.corral(8).
my $TIEBREAKER_LINK = '/run/corral/tiebreaker';
my ($TIEBREAKER) = (realpath(dirname(__FILE__)) . '/corosync-tiebreaker.sh') =~ /\A(.*)\z/s;

sub new ($class, $storeid, $scfg) {
    return bless { storeid => $storeid, scfg => $scfg }, $class;
}

# The mount point as the kernel names it.
sub directory ($self) {
    my $path = $self->{scfg}->{path};
    my ($parent) = (realpath(dirname($path)) // dirname($path)) =~ m{\A(.*?)/?\z}s;
    return "$parent/" . basename($path);
}

sub state_directory ($self) {
    my $directory = "/run/corral-pve/$self->{storeid}";
    make_path($directory, { mode => oct 700 });
    return $directory;
}

# The type of the topmost filesystem on the mount point, or an empty string.
my sub mounted_type ($self) {
    open my $table, '<', '/proc/self/mounts' or die "/proc/self/mounts: $!\n";
    my @mounts = map { [split] } readline $table;
    close $table;
    my $directory = $self->directory();
    my @types = map { $_->[2] } grep { $_->[1] eq $directory } @mounts;
    return $types[-1] // q{};
}

# A link to the device that the plugin has mounted. After a storage was removed and added again with another device, the
# other hosts still have the old volume mounted.
my sub device_link ($self) {
    return $self->state_directory() . '/device';
}

my sub is_mounted ($self) {
    my $type = mounted_type($self) or return 0;
    my ($directory, $device) = ($self->directory(), $self->{scfg}->{device});
    return 1 if $type =~ /\Afuse(?:blk)?[.]corral\z/ && (readlink(device_link($self)) // q{}) eq $device;
    die "$directory has a mount that is not this storage's mount of $device; unmount it\n";
}

# The kernel fails every request with one of these errors after the mount process has exited.
my sub is_dead ($self) {
    return !df($self->directory()) && ($!{ENOTCONN} || $!{ECONNABORTED});
}

my sub follow_corosync () {
    return if !-x $TIEBREAKER;
    make_path(dirname($TIEBREAKER_LINK));
    symlink $TIEBREAKER, $TIEBREAKER_LINK or $!{EEXIST} or die "$TIEBREAKER_LINK: $!\n";
    return;
}

# mount.corral replaces a dead mount, and leaves the caller's systemd unit. At shutdown it stops after remote-fs.target,
# and so after pve-storage.target and the guests.
my sub mount ($self) {
    my ($scfg, $link) = ($self->{scfg}, device_link($self));
    make_path($scfg->{path}) if !mounted_type($self);
    unlink $link;
    symlink $scfg->{device}, $link or die "$link: $!\n";
    my $options = join q{,}, @GUEST_OPTIONS, $scfg->{'map-raw'} ? 'map' : (), $scfg->{options} // ();
    run('mount.corral', '-o', $options, $scfg->{device}, $self->directory());
    return;
}

my sub within ($self, $seconds, $code) {
    my $results;
    eval { $results = run_detached($self->state_directory() . '/mount.lock', $seconds, $code); 1 }
        or die "storage '$self->{storeid}': $@";
    return $results->@* if $results;
    die "storage '$self->{storeid}': no reply within $seconds s; the volume is still being mounted, or is blocked; "
        . "see corral status $self->{scfg}->{path}\n";
}

my sub statfs ($self) {
    return df($self->directory(), 1) // die "$self->{scfg}->{path}: $!; see corral status $self->{scfg}->{path}\n";
}

# Mounts the volume if necessary, checks that it replies, and then runs the code. A mount continues after the timeout.
sub activate ($self, $seconds, $code) {
    within(
        $self, $seconds,
        sub {
            follow_corosync();
            mount($self) if !is_mounted($self) || is_dead($self);
            statfs($self);
            $code->();
            return;
        },
    );
    return;
}

sub deactivate ($self, $seconds) {
    within($self, $seconds, sub { is_mounted($self) && run(qw(corral node leave), $self->directory()) });
    return;
}

# The total, available and used bytes, or nothing if the volume is not mounted.
sub space ($self, $seconds) {
    my @bytes = within($self, $seconds, sub { is_mounted($self) ? statfs($self)->@{qw(blocks bavail used)} : () });
    return map { /\A([\d.e+]+)\z/ } @bytes;
}

# Runs in the background, and also while the mount hangs. The test of a disk may block, so it has its own process.
sub supervise_guests ($self) {
    my $state = $self->state_directory();
    run_detached("$state/daemons.lock", 0, sub { PVE::Storage::Custom::Corral::Activation->replace_daemons($state) });
    my $stop = sub { PVE::Storage::Custom::Corral::Activation->stop_failed_containers($state) };
    run_detached("$state/containers.lock", 0, $stop);
    return;
}

# Continues in the background after $seconds.
sub release_idle_volumes ($self, $seconds) {
    my $state = $self->state_directory();
    my $release = sub { PVE::Storage::Custom::Corral::Activation->release_idle($state) };
    run_detached("$state/release.lock", $seconds, $release);
    return;
}

1;
