// The id under which a round of averaging is traced.

import { sha256 } from '@noble/hashes/sha2.js'
import { utf8 } from '../../../core/base/formats/bytes.ts'

const TRACE_ID_BYTES = 16

/** Every member of a round derives the same id, so that their spans form one trace. */
export function deriveRoundTraceId(coordinator: string, groupId: number): Uint8Array {
  return sha256(utf8(`${coordinator} ${groupId}`)).subarray(0, TRACE_ID_BYTES)
}
