#include "dlm/cluster/area/area_format.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/fnv.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"

namespace corral::cluster {

using ondisk::be16;
using ondisk::be32;
using ondisk::be64;
using ondisk::view;

namespace {

constexpr std::uint32_t kRecordMagic = 0x434F5241;  // "CORA"

/// The end of the year 9999.
constexpr std::int64_t kLatestTimeMs = 253'402'300'799'999;

enum class RecordType : std::uint32_t { header = 1, view = 2, slot = 3 };

struct RecordHead {
  be32 magic;
  be32 type;
  be32 version;
  be32 crc;  ///< CRC-32C of the checked bytes with this field 0
  be64 generation;
  Uuid cluster;
};
static_assert(sizeof(RecordHead) == 40 && offsetof(RecordHead, crc) == 12);

struct AcknowledgementBytes {
  be64 incarnation;
  be64 heartbeat;
};
struct HeaderBytes {
  RecordHead head;
  Secret secret;
  be32 slots;
  be32 failure_timeout_ms;
  be32 quorum;
  be16 port;
  std::uint8_t fence;
  std::uint8_t agent_name_bytes;
  be16 agent_options_bytes;
  be16 expelled_bytes;
  be16 health_interval_s;
  std::uint8_t health_failures;
  std::uint8_t health_program_bytes;
  std::array<char, kMostAgentNameBytes> agent_name;
  std::array<char, kMostAgentOptionsBytes> agent_options;
  std::array<AcknowledgementBytes, kSlots> acknowledged;
  std::array<char, kMostExpelledBytes> expelled;
  std::array<char, kMostHealthProgramBytes> health_program;
  std::uint8_t reserved;
  be64 device_changed_ms;
  std::uint8_t has_mount_options;  ///< 1 even if they are empty
  std::array<char, kMostMountOptionsBytes> mount_options;
};
static_assert(sizeof(HeaderBytes) == 3737 && sizeof(HeaderBytes) <= kRecordBytes);
static_assert(offsetof(HeaderBytes, slots) == 72 && offsetof(HeaderBytes, agent_name) == 96 &&
              offsetof(HeaderBytes, acknowledged) == 1024 && offsetof(HeaderBytes, expelled) == 2048 &&
              offsetof(HeaderBytes, health_program) == 3072);

struct MemberBytes {
  be32 slot;
  be32 reserved;
  be64 incarnation;
};
struct ViewBytes {
  RecordHead head;
  be64 number;
  be32 leader;
  be32 expected_nodes;
  be32 member_count;
  be32 absent_count;
  std::array<MemberBytes, kSlots> members;
  be64 mapping_bytes;
  be64 mapping_digest;
  be64 device;
};
static_assert(sizeof(ViewBytes) == 64 + 16 * kSlots + 24 && sizeof(ViewBytes) <= kRecordBytes);

/// The absent follow the last member, so that what a cluster of some twenty nodes writes lies in the first 512 bytes.
template <class View>
auto absent_of(View& bytes) {
  using Digest = std::conditional_t<std::is_const_v<View>, const be64, be64>;
  return std::span(reinterpret_cast<Digest*>(bytes.members.data() + bytes.member_count), bytes.absent_count);
}
constexpr bool absent_fit(std::size_t members, std::size_t absent) {
  return members * sizeof(MemberBytes) + absent * sizeof(be64) <= kSlots * sizeof(MemberBytes);
}

struct SlotBytes {
  RecordHead head;
  be32 slot;
  be32 state;
  be64 incarnation;
  be64 key;
  be64 heartbeat;
  be64 view_number;
  be32 protocol_version;
  be32 cycle_ms;
  be16 port;
  std::uint8_t health;
  std::uint8_t address_count;
  std::uint8_t name_bytes;
  std::uint8_t fenced;
  std::uint8_t rules;
  std::uint8_t older_protocols;
  std::array<Address, kMostAddresses> addresses;
  std::array<char, kNameMostBytes> name;
  std::array<std::uint8_t, kSlots / 8> hears;  ///< bit n % 8 of byte n / 8
  be64 device;
  be64 wall_ms;
  std::uint8_t alone;
  std::uint8_t outlasted;
  be64 disk_bytes;
  be64 mapping_bytes;
  be64 mapping_digest;
  be32 interval_ms;
  be32 recent_worst_ms;
  be32 worst_ms;
  be64 lossy;  ///< bit n stands for slot n
  be64 evicted;
  be64 disputed;
  std::uint8_t unplugged;
  std::uint8_t settings_flags;
  be32 timeout_ms;
  be64 header_generation;
  std::array<char, kMostReleaseBytes> release;
  std::array<char, kMostSlotOptionsBytes> mount_options;
  be32 wait_ms;
};
constexpr unsigned kNeedsMount = 1;
constexpr unsigned kOverrides = 2;
constexpr unsigned kWatchdogDiffers = 4;
constexpr unsigned kServesSnapshot = 8;
static_assert(sizeof(SlotBytes) == 480 && sizeof(SlotBytes) <= kSlotRecordBytes);

std::uint32_t crc_of(std::span<const std::byte> bytes) {
  std::vector<std::byte> copy(bytes.begin(), bytes.end());
  view<RecordHead>(copy).crc = 0u;
  return ondisk::crc32c(copy);
}

void begin_record(std::span<std::byte> record, RecordType type, std::uint64_t generation, const Uuid& cluster) {
  CHECK_INVARIANT(record.size() == kRecordBytes);
  std::ranges::fill(record, std::byte{0});
  auto& head = view<RecordHead>(record);
  head.magic = kRecordMagic;
  head.type = static_cast<std::uint32_t>(type);
  head.version = kFormatVersion;
  head.generation = generation;
  head.cluster = cluster;
}

void seal(std::span<std::byte> checked) {
  view<RecordHead>(checked).crc = crc_of(checked);
}

Result<> check_record(std::span<const std::byte> checked, RecordType type, std::string_view what) {
  const auto& head = view<RecordHead>(checked);
  if (head.magic != kRecordMagic)
    return fail_corrupt("cluster area: {}: magic number {:#x}, expected {:#x}", what, head.magic.value(), kRecordMagic);
  if (head.crc != crc_of(checked))
    return fail_corrupt("cluster area: {}: checksum {:#x}, expected {:#x}", what, head.crc.value(), crc_of(checked));
  if (head.version != kFormatVersion)
    return fail(EPROTONOSUPPORT, "cluster area: {}: format version {}, this release supports {}: use a newer one", what,
                head.version.value(), kFormatVersion);
  if (head.type != static_cast<std::uint32_t>(type))
    return fail_corrupt("cluster area: {}: record type {}, expected {}", what, head.type.value(),
                        static_cast<std::uint32_t>(type));
  return {};
}

/// Printable, so that it can be shown and given to a program as it is.
bool is_printable(std::string_view text) {
  return std::ranges::all_of(text, [](char c) { return c >= ' ' && c <= '~'; });
}

/// The text of a field that is padded with zeros.
std::string unpadded(std::span<const char> field) {
  return {field.begin(), std::ranges::find(field, '\0')};
}

void encode_slot_settings(const SlotSettings& settings, SlotBytes& bytes) {
  CHECK_INVARIANT(settings.release.size() <= kMostReleaseBytes &&
                  settings.mount_options.size() <= kMostSlotOptionsBytes);
  bytes.settings_flags = static_cast<std::uint8_t>(
      (settings.needs_mount ? kNeedsMount : 0) | (settings.overrides ? kOverrides : 0) |
      (settings.watchdog_differs ? kWatchdogDiffers : 0) | (settings.serves_snapshot ? kServesSnapshot : 0));
  bytes.timeout_ms = settings.timeout_ms;
  bytes.header_generation = settings.generation;
  std::ranges::copy(settings.release, bytes.release.begin());
  std::ranges::copy(settings.mount_options, bytes.mount_options.begin());
}

Result<SlotSettings> decode_slot_settings(const SlotBytes& bytes, std::string_view what) {
  SlotSettings settings{.release = unpadded(bytes.release),
                        .timeout_ms = bytes.timeout_ms,
                        .generation = bytes.header_generation,
                        .mount_options = unpadded(bytes.mount_options),
                        .needs_mount = (bytes.settings_flags & kNeedsMount) != 0,
                        .overrides = (bytes.settings_flags & kOverrides) != 0,
                        .watchdog_differs = (bytes.settings_flags & kWatchdogDiffers) != 0,
                        .serves_snapshot = (bytes.settings_flags & kServesSnapshot) != 0};
  if (settings.timeout_ms > kMostFailureTimeoutMs)
    return fail_corrupt("cluster area: {}: failure timeout of {} ms", what, settings.timeout_ms);
  if (!is_printable(settings.release) || !is_printable(settings.mount_options))
    return fail_corrupt("cluster area: {}: the release or the mount options are not printable", what);
  return settings;
}

bool is_of_agent_name(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '-' || c == '.';
}

/// The names as they stand in the record, each ended by a 0.
std::string packed(const std::vector<std::string>& names) {
  std::string text;
  for (const std::string& name : names)
    text += name + '\0';
  return text;
}

Result<std::vector<std::string>> unpacked(std::string_view text) {
  std::vector<std::string> names;
  while (!text.empty()) {
    const std::size_t end = text.find('\0');
    if (end == std::string_view::npos || !is_valid_node_name(text.substr(0, end)))
      return fail_corrupt("cluster area: header: the list of expelled nodes is invalid");
    names.emplace_back(text.substr(0, end));
    text.remove_prefix(end + 1);
  }
  return names;
}

}  // namespace

NameDigest digest_of(std::string_view node_name) {
  return fnv1a(node_name);
}

bool ViewRecord::operator==(const ViewRecord& other) const {
  return generation == other.generation && cluster == other.cluster && view.number == other.view.number &&
         view.members == other.view.members && leader == other.leader && expected_nodes == other.expected_nodes &&
         absent == other.absent && mapping == other.mapping && device == other.device;
}

bool is_valid_node_name(std::string_view name) {
  return !name.empty() && name.size() <= kNameMostBytes &&
         std::ranges::all_of(name, [](char c) { return c > ' ' && c <= '~'; });
}

Result<> check_settings(const Settings& settings) {
  if (settings.failure_timeout_ms < kLeastFailureTimeoutMs || settings.failure_timeout_ms > kMostFailureTimeoutMs)
    return fail(EINVAL, "failure-timeout of {} ms: must be {} to {} ms", settings.failure_timeout_ms,
                kLeastFailureTimeoutMs, kMostFailureTimeoutMs);
  if (settings.quorum != QuorumPolicy::last_man_standing && settings.quorum != QuorumPolicy::majority)
    return fail(EINVAL, "quorum policy {} is not known", static_cast<std::uint32_t>(settings.quorum));
  if (settings.port == 0) return fail(EINVAL, "port 0: must be 1 to 65535");
  if (settings.fence > FencePolicy::watchdog)
    return fail(EINVAL, "unknown fencing method {}", static_cast<unsigned>(settings.fence));
  if ((settings.fence == FencePolicy::agent) != !settings.fence_agent.empty() ||
      (!settings.fence_agent.empty() && !is_valid_agent_name(settings.fence_agent)))
    return fail(EINVAL, "'{}' is not a valid fence agent name", settings.fence_agent);
  if (settings.fence_agent_options.size() > kMostAgentOptionsBytes || !is_printable(settings.fence_agent_options))
    return fail(EINVAL, "fence-agent-options: must be at most {} printable ASCII characters", kMostAgentOptionsBytes);
  if (settings.mount_options.size() > kMostMountOptionsBytes || !is_printable(settings.mount_options))
    return fail(EINVAL, "mount-options: must be at most {} printable ASCII characters", kMostMountOptionsBytes);
  const HealthSettings& health = settings.health;
  if (!health.program.empty() && (!health.program.starts_with('/') || health.program.size() > kMostHealthProgramBytes ||
                                  !is_printable(health.program)))
    return fail(EINVAL, "health-program '{}': must be the path of a program, at most {} printable ASCII characters",
                health.program, kMostHealthProgramBytes);
  if (health.interval_s == 0) return fail(EINVAL, "health-interval of 0 s: must be 1 to 65535 s");
  if (health.failures == 0) return fail(EINVAL, "health-failures 0: must be 1 to 255");
  return {};
}

bool is_valid_agent_name(std::string_view name) {
  return name.starts_with("fence_") && name.size() <= kMostAgentNameBytes &&
         std::ranges::all_of(name, is_of_agent_name);
}

Result<> check_expelled(const std::vector<std::string>& names) {
  if (packed(names).size() > kMostExpelledBytes)
    return fail(ENOSPC, "the list of expelled nodes is full: admit some of them");
  return {};
}

bool is_acknowledged(const Header& header, const Slot& slot) {
  const FenceAcknowledgement& said = header.acknowledged[slot.id.value];
  return slot.incarnation && said.incarnation == slot.incarnation && said.heartbeat == slot.heartbeat;
}

bool is_area_record(std::span<const std::byte> record) {
  return view<RecordHead>(record).magic == kRecordMagic;
}

void encode_header(const Header& header, std::span<std::byte> record) {
  const Settings& settings = header.settings;
  const std::string expelled = packed(header.expelled);
  CHECK_INVARIANT(check_settings(settings).has_value() && expelled.size() <= kMostExpelledBytes);
  begin_record(record, RecordType::header, header.generation, header.cluster);
  auto& bytes = view<HeaderBytes>(record);
  bytes.secret = header.secret;
  bytes.slots = kSlots;
  bytes.failure_timeout_ms = settings.failure_timeout_ms;
  bytes.quorum = static_cast<std::uint32_t>(settings.quorum);
  bytes.port = settings.port;
  bytes.fence = static_cast<std::uint8_t>(settings.fence);
  bytes.agent_name_bytes = static_cast<std::uint8_t>(settings.fence_agent.size());
  bytes.agent_options_bytes = static_cast<std::uint16_t>(settings.fence_agent_options.size());
  bytes.expelled_bytes = static_cast<std::uint16_t>(expelled.size());
  bytes.device_changed_ms = static_cast<std::uint64_t>(header.device_changed_ms);
  bytes.has_mount_options = 1;
  std::ranges::copy(settings.mount_options, bytes.mount_options.begin());
  const HealthSettings usual;
  if (settings.health.interval_s != usual.interval_s) bytes.health_interval_s = settings.health.interval_s;
  if (settings.health.failures != usual.failures) bytes.health_failures = settings.health.failures;
  bytes.health_program_bytes = static_cast<std::uint8_t>(settings.health.program.size());
  std::ranges::copy(settings.health.program, bytes.health_program.begin());
  std::ranges::copy(settings.fence_agent, bytes.agent_name.begin());
  std::ranges::copy(settings.fence_agent_options, bytes.agent_options.begin());
  std::ranges::copy(expelled, bytes.expelled.begin());
  for (std::size_t i = 0; i < kSlots; ++i) {
    bytes.acknowledged[i].incarnation = header.acknowledged[i].incarnation.value;
    bytes.acknowledged[i].heartbeat = header.acknowledged[i].heartbeat;
  }
  seal(record);
}

Result<Header> decode_header(std::span<const std::byte> record) {
  CHECK_INVARIANT(record.size() == kRecordBytes);
  TRY_VOID(check_record(record, RecordType::header, "header"));
  const auto& bytes = view<HeaderBytes>(record);
  if (bytes.slots != kSlots)
    return fail_corrupt("cluster area: header: {} slots, expected {}", bytes.slots.value(), kSlots);
  Header header{.generation = bytes.head.generation,
                .cluster = bytes.head.cluster,
                .secret = bytes.secret,
                .settings = {.failure_timeout_ms = bytes.failure_timeout_ms,
                             .quorum = static_cast<QuorumPolicy>(bytes.quorum.value()),
                             .port = bytes.port,
                             .fence = static_cast<FencePolicy>(bytes.fence)},
                .device_changed_ms = static_cast<std::int64_t>(bytes.device_changed_ms.value()),
                .by_older_release = bytes.has_mount_options == 0};
  header.settings.mount_options = unpadded(bytes.mount_options);
  if (header.device_changed_ms < 0 || header.device_changed_ms > kLatestTimeMs)
    return fail_corrupt("cluster area: header: the time of the change of device, {} ms, is invalid",
                        header.device_changed_ms);
  if (bytes.agent_name_bytes > kMostAgentNameBytes || bytes.agent_options_bytes > kMostAgentOptionsBytes ||
      bytes.expelled_bytes > kMostExpelledBytes)
    return fail_corrupt("cluster area: header: agent's name of {} bytes, options of {}, names of expelled nodes of {}",
                        bytes.agent_name_bytes, bytes.agent_options_bytes.value(), bytes.expelled_bytes.value());
  header.settings.fence_agent.assign(bytes.agent_name.data(), bytes.agent_name_bytes);
  header.settings.fence_agent_options.assign(bytes.agent_options.data(), bytes.agent_options_bytes);
  HealthSettings& health = header.settings.health;
  health.program.assign(bytes.health_program.data(), bytes.health_program_bytes);
  if (bytes.health_interval_s != 0) health.interval_s = bytes.health_interval_s;
  if (bytes.health_failures != 0) health.failures = bytes.health_failures;
  TRY(header.expelled, unpacked({bytes.expelled.data(), bytes.expelled_bytes}));
  for (std::size_t i = 0; i < kSlots; ++i)
    header.acknowledged[i] = {Incarnation(bytes.acknowledged[i].incarnation), bytes.acknowledged[i].heartbeat};
  if (auto checked = check_settings(header.settings); !checked)
    return fail_corrupt("cluster area: header: {}", checked.error().message());
  return header;
}

void encode_view(const ViewRecord& state, std::span<std::byte> record) {
  const std::vector<Member>& members = state.view.members;
  CHECK_INVARIANT(members.size() <= kSlots && absent_fit(members.size(), state.absent.size()) &&
                  state.view.well_formed());
  begin_record(record, RecordType::view, state.generation, state.cluster);
  auto& bytes = view<ViewBytes>(record);
  bytes.number = state.view.number.value;
  bytes.leader = state.leader.value;
  bytes.expected_nodes = state.expected_nodes;
  bytes.member_count = static_cast<std::uint32_t>(members.size());
  for (std::size_t i = 0; i < members.size(); ++i) {
    bytes.members[i].slot = members[i].node.value;
    bytes.members[i].incarnation = members[i].incarnation.value;
  }
  bytes.absent_count = static_cast<std::uint32_t>(state.absent.size());
  std::ranges::copy(state.absent, absent_of(bytes).begin());
  bytes.mapping_bytes = state.mapping.bytes;
  bytes.mapping_digest = state.mapping.digest;
  bytes.device = state.device;
  seal(record);
}

Result<ViewRecord> decode_view(std::span<const std::byte> record) {
  CHECK_INVARIANT(record.size() == kRecordBytes);
  TRY_VOID(check_record(record, RecordType::view, "view"));
  const auto& bytes = view<ViewBytes>(record);
  const std::uint32_t count = bytes.member_count;
  if (count > kSlots) return fail_corrupt("cluster area: view: {} members, expected at most {}", count, kSlots);
  ViewRecord state{.generation = bytes.head.generation,
                   .cluster = bytes.head.cluster,
                   .view = {.number = ViewNumber(bytes.number), .members = {}},
                   .leader = NodeId(bytes.leader),
                   .expected_nodes = bytes.expected_nodes,
                   .mapping = {bytes.mapping_bytes, bytes.mapping_digest},
                   .device = bytes.device};
  for (std::uint32_t i = 0; i < count; ++i) {
    const Member member{NodeId(bytes.members[i].slot), Incarnation(bytes.members[i].incarnation)};
    if (!member.incarnation)
      return fail_corrupt("cluster area: view: member {} with slot {} and no incarnation", i, member.node.value);
    state.view.members.push_back(member);
  }
  if (!state.view.well_formed()) return fail_corrupt("cluster area: view: members out of order or range");
  const std::uint32_t absent = bytes.absent_count;
  if (state.leader.value >= kSlots || !absent_fit(count, absent) || state.expected_nodes < count + absent)
    return fail_corrupt("cluster area: view: leader {}, {} nodes expected, {} members, {} absent", state.leader.value,
                        state.expected_nodes, count, absent);
  const auto digests = absent_of(bytes);
  state.absent.assign(digests.begin(), digests.end());
  return state;
}

void encode_slot(const Slot& slot, std::span<std::byte> record) {
  CHECK_INVARIANT(slot.id.value < kSlots && slot.name.size() <= kNameMostBytes);
  CHECK_INVARIANT(slot.addresses.size() <= kMostAddresses);
  begin_record(record, RecordType::slot, 0, slot.cluster);
  auto& bytes = view<SlotBytes>(record);
  bytes.slot = slot.id.value;
  bytes.state = static_cast<std::uint32_t>(slot.state);
  bytes.incarnation = slot.incarnation.value;
  bytes.key = slot.key;
  bytes.heartbeat = slot.heartbeat;
  bytes.view_number = slot.view.value;
  bytes.protocol_version = slot.protocol_version;
  bytes.cycle_ms = slot.cycle_ms;
  bytes.port = slot.port;
  bytes.health = slot.health;
  bytes.fenced = static_cast<std::uint8_t>(slot.fenced);
  bytes.rules = slot.rules;
  bytes.older_protocols = slot.older_protocols;
  bytes.alone = slot.alone ? 1 : 0;
  bytes.outlasted = slot.outlasted ? 1 : 0;
  bytes.disk_bytes = slot.disk_bytes;
  bytes.mapping_bytes = slot.mapping.bytes;
  bytes.mapping_digest = slot.mapping.digest;
  bytes.interval_ms = slot.interval_ms;
  bytes.recent_worst_ms = slot.recent_worst_ms;
  bytes.worst_ms = slot.worst_ms;
  bytes.wait_ms = slot.wait_ms;
  bytes.lossy = slot.evidence.lossy.to_ullong();
  bytes.evicted = slot.evidence.evicted.to_ullong();
  bytes.disputed = slot.evidence.disputed.to_ullong();
  bytes.unplugged = slot.evidence.unplugged ? 1 : 0;
  encode_slot_settings(slot.settings, bytes);
  bytes.address_count = static_cast<std::uint8_t>(slot.addresses.size());
  std::ranges::copy(slot.addresses, bytes.addresses.begin());
  bytes.name_bytes = static_cast<std::uint8_t>(slot.name.size());
  std::ranges::copy(slot.name, bytes.name.begin());
  bytes.device = slot.device;
  bytes.wall_ms = static_cast<std::uint64_t>(slot.wall_ms);
  for (std::uint32_t i = 0; i < kSlots; ++i) {
    if (slot.hears[i]) bytes.hears[i / 8] = static_cast<std::uint8_t>(bytes.hears[i / 8] | 1u << i % 8);
  }
  seal(record.first(kSlotRecordBytes));
}

Result<Slot> decode_slot(std::span<const std::byte> record, NodeId id) {
  CHECK_INVARIANT(record.size() == kRecordBytes);
  const std::string what = fmt::format("slot {}", id.value);
  TRY_VOID(check_record(record.first(kSlotRecordBytes), RecordType::slot, what));
  const auto& bytes = view<SlotBytes>(record);
  Slot slot{.id = id,
            .cluster = bytes.head.cluster,
            .state = static_cast<SlotState>(bytes.state.value()),
            .incarnation = Incarnation(bytes.incarnation),
            .key = bytes.key,
            .heartbeat = bytes.heartbeat,
            .view = ViewNumber(bytes.view_number),
            .protocol_version = bytes.protocol_version,
            .cycle_ms = bytes.cycle_ms,
            .health = bytes.health,
            .fenced = static_cast<FencedLife>(bytes.fenced),
            .rules = bytes.rules,
            .older_protocols = bytes.older_protocols,
            .alone = bytes.alone != 0,
            .outlasted = bytes.outlasted != 0,
            .port = bytes.port,
            .device = bytes.device,
            .wall_ms = static_cast<std::int64_t>(bytes.wall_ms.value()),
            .disk_bytes = bytes.disk_bytes,
            .mapping = {bytes.mapping_bytes, bytes.mapping_digest},
            .interval_ms = bytes.interval_ms,
            .recent_worst_ms = bytes.recent_worst_ms,
            .worst_ms = bytes.worst_ms,
            .evidence = {bytes.unplugged != 0, bytes.lossy.value(), bytes.evicted.value(), bytes.disputed.value()},
            .wait_ms = bytes.wait_ms};
  if (bytes.slot != id.value) return fail_corrupt("cluster area: {}: carries number {}", what, bytes.slot.value());
  if (bytes.state > static_cast<std::uint32_t>(SlotState::member))
    return fail_corrupt("cluster area: {}: state {} is not known", what, bytes.state.value());
  if (bytes.address_count > kMostAddresses || bytes.name_bytes > kNameMostBytes)
    return fail_corrupt("cluster area: {}: {} addresses, name of {} bytes", what, bytes.address_count,
                        bytes.name_bytes);
  if (bytes.fenced > static_cast<std::uint8_t>(FencedLife::earlier))
    return fail_corrupt("cluster area: {}: unknown fenced-incarnation marker {}", what, bytes.fenced);
  TRY(slot.settings, decode_slot_settings(bytes, what));
  slot.addresses.assign(bytes.addresses.begin(), bytes.addresses.begin() + bytes.address_count);
  slot.name.assign(bytes.name.begin(), bytes.name.begin() + bytes.name_bytes);
  for (std::uint32_t i = 0; i < kSlots; ++i)
    slot.hears[i] = (bytes.hears[i / 8] >> i % 8 & 1) != 0;
  if (slot.state != SlotState::free && (!slot.incarnation || !is_valid_node_name(slot.name)))
    return fail_corrupt("cluster area: {}: state {} with incarnation {:#x} and a name of {} bytes", what,
                        bytes.state.value(), slot.incarnation.value, slot.name.size());
  return slot;
}

}  // namespace corral::cluster
