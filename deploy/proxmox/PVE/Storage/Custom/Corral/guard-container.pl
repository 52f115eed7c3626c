#!/usr/bin/perl

# guard-container.pl NAME FILE PATH [HOLDER-FIFO]
#
# The daemon of ContainerGuard.pm, which explains the arguments.

use v5.36;

use PVE::Storage::Custom::Corral::ContainerGuard;

my ($name, $file, @rest) = @ARGV;
local $0 = 'corral-pve-ct';
PVE::Storage::Custom::Corral::ContainerGuard->new($name, $file)->serve(@rest);
