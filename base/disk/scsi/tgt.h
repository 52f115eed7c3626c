/// Recognises the iSCSI target tgt, some of whose faults no command reveals in time.
///
/// tgt executes WRITE SAME and UNMAP whatever the reservation is: they have no conflict bits in sbc_template
/// (usr/sbc.c, version 1.0.85). A fenced node's zeroing could therefore destroy later data, so nodes write their zeros
/// there.
#pragma once

#include <string_view>

namespace corral::scsi {

/// The arguments are those of INQUIRY, with or without padding.
constexpr bool is_tgt(std::string_view vendor, std::string_view product) {
  return (vendor == "IET" || vendor.starts_with("IET ")) && product.starts_with("VIRTUAL-DISK");
}

}  // namespace corral::scsi
