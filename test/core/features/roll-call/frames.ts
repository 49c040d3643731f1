// The frames of a roll call.

import * as t from '../../../../protocol/core/base/codec.ts'

const FRAME = t.union({ ask: {}, here: {} })

export type Frame = t.Infer<typeof FRAME>

export const encodeFrame = (frame: Frame) => t.encode(FRAME, frame)
export const tryDecodeFrame = (bytes: Uint8Array) => t.tryDecode(FRAME, bytes)
