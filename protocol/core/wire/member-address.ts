// A member's address in a room consists of its slot and two bytes of its session id. The slot is an
// index into the room's member table. The session bytes prevent frames for a former member from
// reaching the next member that gets the same slot.

export function memberAddress(slot: number, session: Uint8Array): number {
  const sessionTag = ((session[0] ?? 0) << 8) | (session[1] ?? 0)
  return ((slot << 16) | sessionTag) >>> 0
}

export function addressSlot(address: number): number {
  return address >>> 16
}
