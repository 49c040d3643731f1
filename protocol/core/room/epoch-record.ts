// Recognizes the frame that announces a new room key (key/frames.ts). It is the only kind of frame
// that the edge tells apart, because members without the right to send may append it too.

import { ROOM_FRAME_OVERHEAD_BYTES } from './key/types.ts'

export const EPOCH_RECORD_KIND = 0xb8

/**
 * A record is exactly as long as an empty encrypted frame, because its body takes the place of the
 * cipher's tag.
 */
export function isEpochRecord(frame: Uint8Array): boolean {
  return frame[0] === EPOCH_RECORD_KIND && frame.length === ROOM_FRAME_OVERHEAD_BYTES
}
