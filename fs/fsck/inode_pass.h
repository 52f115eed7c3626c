/// All inodes: their dinodes, trees and attributes; every block they refer to is claimed in volume.map.
#pragma once

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Goes through the inodes that the bitmaps know, in order of place; through those of which only dirents know; and, in
/// groups whose bitmaps are lost, through those that a search finds. Notes duplicate blocks and damaged directories for
/// the passes to come, and weighs inodes and names in volume.name_balance. volume.inodes gets the directories and the
/// system files.
Task<Result<>> check_inodes(Volume& volume);

/// Fills volume.inodes with all inodes that check_inodes() has found.
Task<Result<>> list_all_inodes(Volume& volume);

/// Takes one more inode into the table, as check_inodes does: a directory or system file that a repair has made.
Task<Result<>> take_inode(Volume& volume, BlockNo inode);

/// Gives up all of an inode's blocks.
Task<Result<>> free_inode(Volume& volume, BlockNo inode);

}  // namespace corral::fsck
