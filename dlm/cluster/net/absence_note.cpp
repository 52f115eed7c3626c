#include "dlm/cluster/net/absence_note.h"

#include "base/quoted.h"
#include "dlm/cluster/net/tls_conversation.h"

namespace corral::cluster {

namespace {
/// For one address. The peers are tried in turn, and several may be unreachable.
constexpr Duration kNoteTimeout = std::chrono::seconds(1);

bool leave_note_at(const TlsKey& key, const Address& address, std::uint16_t port, std::string_view payload) {
  TlsConversation conversation(key, address, port, kNoteTimeout);
  bool is_sent = false;
  while (conversation.advance())
    if (conversation.ready() && !std::exchange(is_sent, true))
      conversation.say(kAbsenceNote, std::as_bytes(std::span(payload)));
  return is_sent;
}
}  // namespace

std::optional<AbsenceNote> decode_absence_note(std::span<const std::byte> payload) {
  const std::string_view text(reinterpret_cast<const char*>(payload.data()), payload.size());
  const std::size_t space = text.find(' ');
  if (space == std::string_view::npos || !is_valid_node_name(text.substr(0, space))) return std::nullopt;
  return AbsenceNote{std::string(text.substr(0, space)), escaped(text.substr(space + 1))};
}

void send_absence_note(const Contacts& contacts, const AbsenceNote& note) {
  const TlsKey key(contacts.cluster, contacts.secret);
  const std::string payload = (note.node + ' ' + note.reason).substr(0, kAbsenceNoteBytesMax);
  for (const Peer& peer : contacts.peers) {
    for (const Address& address : peer.addresses)
      if (leave_note_at(key, address, peer.port, payload)) break;
  }
}

}  // namespace corral::cluster
