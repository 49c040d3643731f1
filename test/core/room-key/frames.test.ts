// Tests that a frame can be neither changed nor moved, even by a member that has its key.

import { expect, it } from 'vitest'
import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import { newCredentials } from '../../../protocol/core/room/key/credentials.ts'
import { readEpochRecord } from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import {
  memberHash,
  presenceKey,
  roomTag,
} from '../../../protocol/core/room/key/crypto/schedule.ts'
import { pad, readFrame, type SignedFrame, unpad } from '../../../protocol/core/room/key/frames.ts'
import {
  ROOM_FRAME_OVERHEAD_BYTES,
  ROOM_PLAINTEXT_BYTES_MAX,
} from '../../../protocol/core/room/key/types.ts'
import { APPEND_BYTES_MAX } from '../../../protocol/core/room/server/limits.ts'
import { party, SEEN, TAG } from './parties.ts'

const key = presenceKey(new Uint8Array(32).fill(5))
const content = { kind: 'reliable', priorityIndex: 1, counter: 2, plaintext: utf8('yes') } as const
const [ada, bob, eve] = await Promise.all([party(1), party(2), party(3)])
const bytes = await ada.cipher.seal(key, content, SEEN)
const frame = readFrame(bytes) as SignedFrame

it('opens for another member', async () => {
  expect(frame.header).toMatchObject({ kind: 'reliable', priorityIndex: 1, counter: 2, seen: SEEN })
  expect(await bob.cipher.verify(ada.hash, ada.verifier, frame)).toBe(true)
  expect(await bob.cipher.decrypt(ada.hash, key, frame)).toEqual(content.plaintext)
})

it('is rejected if any byte is changed', async () => {
  for (let index = 0; index < bytes.length; index++) {
    const changed = readFrame(bytes.map((byte, at) => (at === index ? byte ^ 1 : byte)))
    expect(changed && (await bob.cipher.verify(ada.hash, ada.verifier, changed))).toBeFalsy()
  }
})

it("cannot be forged in another member's name", async () => {
  const signed = concat([TAG, utf8(ada.hash), frame.headerBytes, frame.body])
  const signature = await eve.key.signCompact(CONTEXTS.roomFrame, signed)

  expect(await bob.cipher.verify(ada.hash, ada.verifier, { ...frame, signature })).toBe(false)
})

it('does not open if another member signs its ciphertext', async () => {
  expect(await bob.cipher.decrypt(eve.hash, key, frame)).toBeUndefined()
})

it('is not valid in another room, or in a later stay of its sender', async () => {
  const elsewhere = await party(2, { tag: roomTag('demo', 'cellar') })
  const laterStay = memberHash({ ...ada, credentials: newCredentials(ada.suite, ada.key.preimage) })

  expect(await elsewhere.cipher.verify(ada.hash, ada.verifier, frame)).toBe(false)
  expect(await bob.cipher.verify(laterStay, ada.verifier, frame)).toBe(false)
})

it("does not open with the room's key but without its password", async () => {
  const sender = await party(1, { passwordKey: new Uint8Array(32).fill(9) })
  const sealed = readFrame(await sender.cipher.seal(key, content, SEEN)) as SignedFrame

  expect(await bob.cipher.decrypt(sender.hash, key, sealed)).toBeUndefined()
  expect(await sender.cipher.decrypt(sender.hash, key, sealed)).toEqual(content.plaintext)
})

it('carries an epoch record, whose body must be one id', async () => {
  const record = { keyId: ada.hash, presenceId: key.id, seen: SEEN }
  const signed = await ada.cipher.signRecord(record)

  expect(readEpochRecord(readFrame(signed) as SignedFrame)).toEqual(record)
  expect(readFrame(concat([signed, Uint8Array.of(0)]))).toBeUndefined()
  expect(readFrame(signed.subarray(0, -1))).toBeUndefined()
})

it('has the stated overhead, and fits into an entry of the log', async () => {
  const presence = await ada.cipher.seal(key, { ...content, kind: 'presence' }, SEEN)
  const plaintext = new Uint8Array(ROOM_PLAINTEXT_BYTES_MAX)
  const largest = await ada.cipher.seal(key, { ...content, plaintext }, SEEN)

  expect(presence).toHaveLength(content.plaintext.length + ROOM_FRAME_OVERHEAD_BYTES)
  expect(largest.length).toBeLessThanOrEqual(APPEND_BYTES_MAX)
})

it('pads messages to powers of two, and accepts no other padding', () => {
  const sizes = [0, 62, 63, 126, 127].map((length) => pad(new Uint8Array(length)).length)
  expect(sizes).toEqual([64, 64, 128, 128, 256])

  const padded = pad(utf8('yes'))
  expect(unpad(padded)).toEqual(utf8('yes'))
  expect(unpad(padded.with(63, 1))).toBeUndefined()
  expect(unpad(padded.with(1, 63))).toBeUndefined()
  expect(unpad(concat([padded, new Uint8Array(64)]))).toBeUndefined()
})
