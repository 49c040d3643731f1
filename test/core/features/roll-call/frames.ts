// The frames of a roll call.

import * as t from '../../../../protocol/core/base/formats/codec.ts'

// Two peers have one link however many rooms they share, so each frame names its room.
const room = t.sized(t.text, t.u16)
const FRAME = t.union({ ask: { room }, here: { room } })

export type Frame = t.Infer<typeof FRAME>

export const encodeFrame = (frame: Frame) => t.encode(FRAME, frame)
export const tryDecodeFrame = (bytes: Uint8Array) => t.tryDecode(FRAME, bytes)
