// A member's address in a room: its slot, and two bytes of its session. The slot finds the member
// quickly. The other two protect the next member in the slot from frames for the last one.

export function addressOf(slot: number, session: Uint8Array): number {
  return ((slot << 16) | ((session[0] ?? 0) << 8) | (session[1] ?? 0)) >>> 0
}

export function slotOf(address: number): number {
  return address >>> 16
}
