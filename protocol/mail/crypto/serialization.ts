// Converts prekeys and sessions to bytes for the host's storage. The bytes contain secrets. Unpacking returns undefined
// if they are damaged or have another version.

import * as t from '../../core/base/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES } from '../../core/identity/peer-id.ts'
import { INTRODUCTION_BYTES } from './envelope.ts'
import { ID_BYTES, MAILBOX_BYTES, SESSION_ID_BYTES } from './layout.ts'
import type { Prekeys } from './prekeys.ts'
import type { SessionRecord } from './session.ts'

const VERSION = 1

/** Decodes to a copy, because a view would keep the whole buffer and its old secrets in memory. */
function copied(length: number): t.Codec<Uint8Array> {
  return { write: t.rest.write, read: (from) => from.bytes(length).slice() }
}

/** Codec for an optional value, which is preceded by a flag that says whether it is present. */
function maybe<Value>(codec: t.Codec<Value>): t.Codec<Value | undefined> {
  return {
    write: (value, to) => (value === undefined ? to.u8(0) : codec.write(value, to.u8(1))),
    read: (from) => (t.flag.read(from) ? codec.read(from) : undefined),
  }
}

const listOf = <Of extends t.Fields>(fields: Of) => t.list(t.record(fields), { count: t.u16 })
const key = copied(32)
const seed = copied(SIZES.kemSeed)
const publicKey = copied(SIZES.kemPublicKey)
const ciphertext = copied(SIZES.kemCiphertext)
const headerKeys = t.record({ tags: key, headers: key })

const PREKEYS: t.Codec<Prekeys> = t.prefixed(
  VERSION,
  t.record({
    signed: listOf({ seed, madeHour: t.u32, endHour: t.u32, eraseHour: t.u32 }),
    oneTime: listOf({ id: copied(ID_BYTES), seed, eraseHour: t.u32 }),
    remembered: listOf({ session: copied(SESSION_ID_BYTES), eraseHour: t.u32 }),
  }),
)

const INTRODUCTION = t.record({
  signedPrekey: publicKey,
  oneTimeId: copied(ID_BYTES),
  ciphertext,
  oneTimeSecret: copied(SIZES.sharedSecret),
  initialMessage: copied(INTRODUCTION_BYTES),
  untilMs: t.u48,
})

const PHASE = t.union({
  receiving: { peerKey: publicKey, before: t.u32 },
  sending: {
    key,
    next: t.u32,
    before: t.u32,
    headerKeys: maybe(headerKeys),
    introduction: maybe(INTRODUCTION),
    ciphertext,
    ratchetKey: publicKey,
    seed,
    answer: headerKeys,
  },
})

const SESSIONS = listOf({
  id: copied(SESSION_ID_BYTES),
  begun: t.oneOf('there', 'here'),
  peerCreatedAtMs: t.u48,
  turn: t.u32,
  root: key,
  phase: PHASE,
  receiving: listOf({
    turn: t.u32,
    headerKeys: maybe(headerKeys),
    key: maybe(key),
    next: t.u32,
    skipped: listOf({ number: t.u32, key, untilMs: t.u48 }),
  }),
})

const RECORD: t.Codec<SessionRecord> = t.prefixed(
  VERSION,
  t.record({
    peer: copied(PEER_ID_BYTES),
    createdAtMs: t.u48,
    mailbox: maybe(copied(MAILBOX_BYTES)),
    sessions: SESSIONS,
  }),
)

export const packPrekeys = (prekeys: Prekeys): Uint8Array => t.encode(PREKEYS, prekeys, 4_096)
export const unpackPrekeys = (bytes: Uint8Array) => t.tryDecode(PREKEYS, bytes)
export const packSessionRecord = (record: SessionRecord): Uint8Array => t.encode(RECORD, record, 8_192)
export const unpackSessionRecord = (bytes: Uint8Array) => t.tryDecode(RECORD, bytes)
