// The content of a feature's message that belongs to a room. Two peers have one link however many
// rooms they share, so the message names its room.

import * as t from '../base/codec.ts'

const MESSAGE = /* @__PURE__ */ t.record({
  room: /* @__PURE__ */ t.sized(t.text, t.u16),
  bytes: t.rest,
})

export type RoomFeatureMessage = t.Infer<typeof MESSAGE>

export function encodeRoomFeatureMessage(message: RoomFeatureMessage): Uint8Array {
  return t.encode(MESSAGE, message)
}

/** Returns undefined if the message is malformed. The returned bytes are a view of the input. */
export function tryDecodeRoomFeatureMessage(message: Uint8Array): RoomFeatureMessage | undefined {
  return t.tryDecode(MESSAGE, message)
}
