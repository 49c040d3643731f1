// Tests the limits on the frames that wait to be opened.

import { expect, it } from 'vitest'
import { FrameOpener } from '../../../client/core/room/frame-opener.ts'
import type { KeyMember } from '../../../client/core/room/key-session-types.ts'
import { presenceKey } from '../../../protocol/core/room/key/crypto/schedule.ts'
import {
  UNRELIABLE_FRAMES_MAX,
  WAITING_BYTES_MAX,
  WAITING_BYTES_PER_PEER,
} from '../../../protocol/core/room/key/limits.ts'
import { party, SEEN } from './parties.ts'

const key = presenceKey(new Uint8Array(32).fill(5))
const [ada, bob, eve] = await Promise.all([party(1), party(2), party(3)])

type Party = typeof ada

/** Each call stands for another connection of the peer. */
const memberOf = ({ peer, credentials }: Party, id = 'peer') =>
  ({ id, peer, credentials }) as KeyMember

function frameOf({ cipher }: Party, bytes: number): Promise<Uint8Array> {
  const plaintext = new Uint8Array(bytes)
  return cipher.seal(key, { kind: 'reliable', priorityIndex: 0, counter: 1, plaintext }, SEEN)
}

it('opens the frames of a member while those of others fill the shared limit', async () => {
  // Eve's frames wait for their key for ever. Their signatures do not matter here.
  const cipher = { verify: async () => true, decrypt: bob.cipher.decrypt.bind(bob.cipher) }
  const opener: FrameOpener = new FrameOpener(bob.suite, cipher as never, (input) => {
    if (input.kind === 'keyToOpen' && input.sender === ada.hash) {
      opener.setKey(input.token, key)
    }
  })

  const [large, small] = await Promise.all([frameOf(eve, 60_000), frameOf(eve, 1)])
  for (let count = 0; count <= WAITING_BYTES_MAX / WAITING_BYTES_PER_PEER; count++) {
    const member = memberOf(eve, `accomplice ${count}`)
    for (const frame of [large, small]) {
      for (let repeat = 0; repeat < 70; repeat++) {
        void opener.open(member, eve.hash, frame, SEEN)
      }
    }
  }

  const result = await opener.open(memberOf(ada), ada.hash, await frameOf(ada, 60_000), SEEN)
  expect(result.outcome).toBe('opened')
})

it('holds no more for many connections of a peer than for one', async () => {
  const opener = new FrameOpener(bob.suite, { verify: async () => false } as never, () => {})
  const frame = await frameOf(eve, 60_000)
  const tabs = [memberOf(eve), memberOf(eve)]

  const opening = tabs.flatMap((tab) =>
    Array.from({ length: 40 }, () => opener.open(tab, eve.hash, frame, SEEN)),
  )
  expect(await opening.at(-1)).toEqual({ outcome: 'dropped', reason: 'too-much-held' })
})

it('keeps checking unreliable frames after the platform has failed to verify many', async () => {
  const verify = () => Promise.reject(new Error('no cryptography'))
  const opener = new FrameOpener(bob.suite, { verify } as never, () => {})
  const member = memberOf(ada)
  const plaintext = new Uint8Array(1)
  const content = { kind: 'unreliable', priorityIndex: 0, counter: 1, plaintext } as const
  const frame = await ada.cipher.seal(key, content, SEEN)

  for (let count = 0; count <= UNRELIABLE_FRAMES_MAX; count++) {
    await expect(opener.open(member, ada.hash, frame, undefined)).rejects.toThrow('no cryptography')
  }
})
