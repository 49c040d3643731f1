// Converts prekeys and session records to and from the bytes that a host stores.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import { PREKEYS, type Prekeys } from '../../../protocol/mail/crypto/prekeys.ts'
import { SESSION_RECORD, type SessionRecord } from '../../../protocol/mail/crypto/session.ts'

export const packPrekeys = (prekeys: Prekeys): Uint8Array => t.encode(PREKEYS, prekeys)
export const unpackPrekeys = (bytes: Uint8Array) => t.tryDecode(PREKEYS, bytes)
export const packSessionRecord = (record: SessionRecord): Uint8Array =>
  t.encode(SESSION_RECORD, record)
export const unpackSessionRecord = (bytes: Uint8Array) => t.tryDecode(SESSION_RECORD, bytes)
