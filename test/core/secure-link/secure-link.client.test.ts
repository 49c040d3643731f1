// Tests link encryption as a page uses it, including floods, impostors and the deletion of old
// keys.

import { afterEach, describe, expect, it, vi } from 'vitest'
import type { Path } from '../../../client/core/base/path.ts'
import {
  DECRYPTING_BYTES_MAX,
  DECRYPTING_OVERHEAD_BYTES,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import { EpochKeys } from '../../../protocol/core/session/records/epoch.ts'
import { OLD_EPOCH_MS } from '../../../protocol/core/session/records/receiver.ts'
import { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import { STEP_MS } from '../../../protocol/core/session/records/sender.ts'
import { expectReleased } from '../../support/released.ts'
import { type End, frame, meet, securePair } from './secure-link-pair.ts'

const open: End[] = []

afterEach(() => {
  vi.useRealTimers()
  vi.restoreAllMocks()

  for (const { link } of open.splice(0)) {
    link.close()
  }
})

async function connected(): Promise<{ alice: End; bob: End }> {
  const ends = await securePair()
  open.push(...ends)
  const [alice, bob] = ends
  meet(ends)
  alice.link.requestKeys()
  await expect.poll(() => [alice.up, bob.up]).toEqual([1, 1])

  return { alice, bob }
}

describe('link encryption', () => {
  it('delivers messages in both directions', async () => {
    const { alice, bob } = await connected()
    alice.link.transmit('relay', 'control', [frame('hello')])
    bob.link.transmit('relay', 'control', [frame('yes')])
    await expect.poll(() => [alice.frames, bob.frames]).toEqual([['yes'], ['hello']])
  })

  it('reports an error that a path throws while sending', async () => {
    const { alice } = await connected()
    const error = new Error('the path is faulty')
    vi.spyOn(alice.path as Path, 'send').mockImplementation(() => {
      throw error
    })

    alice.link.transmit('relay', 'control', [frame('hello')])
    await expect.poll(() => alice.failures).toEqual([error])
  })

  it('reports a failure of the platform while decrypting, and continues', async () => {
    const { alice, bob } = await connected()
    alice.link.transmit('relay', 'control', [frame('before')])
    await expect.poll(() => bob.frames).toEqual(['before'])

    const error = new Error('out of order')
    vi.spyOn(RecordLayer.prototype, 'open').mockRejectedValueOnce(error)
    bob.link.receive(bob.path as Path, 'control', new Uint8Array(24))
    await expect.poll(() => bob.failures).toEqual([error])
    expectReleased(bob.link, ['#decryptingBytes'])
  })

  it('limits the records that wait for decryption, and continues after a flood', async () => {
    const { alice, bob } = await connected()
    const rubbish = new Uint8Array(24)
    const fit = Math.floor(DECRYPTING_BYTES_MAX / (rubbish.length + DECRYPTING_OVERHEAD_BYTES))
    for (let i = 0; i < fit + 100; i++) {
      bob.link.receive(bob.path as Path, 'control', rubbish)
    }

    // A message of the handshake may still be in the queue.
    expect(bob.drops.length - 100).toBeOneOf([0, 1, 2])
    expect(new Set(bob.drops)).toEqual(new Set(['over-window']))
    await expect.poll(() => bob.drops.length).toBe(fit + 100)
    alice.link.transmit('relay', 'control', [frame('after all')])
    await expect.poll(() => bob.frames).toEqual(['after all'])
  })

  it('erases old keys on time, even if no more records arrive', async () => {
    vi.useFakeTimers({
      toFake: ['performance', 'setTimeout', 'clearTimeout'],
      shouldAdvanceTime: true,
    })
    const { alice, bob } = await connected()
    alice.link.transmit('relay', 'control', [frame('one')])
    await expect.poll(() => bob.frames.length).toBe(1)
    await vi.advanceTimersByTimeAsync(STEP_MS)
    alice.link.transmit('relay', 'control', [frame('two')])
    await expect.poll(() => bob.frames.length).toBe(2)

    // Alice, the sender, erases her old keys as soon as she moves to new ones. Bob retains his for
    // a while, to decrypt late records.
    const erased = vi.spyOn(EpochKeys.prototype, 'erase')
    await vi.advanceTimersByTimeAsync(OLD_EPOCH_MS - 2_000)
    expect(erased).not.toHaveBeenCalled()
    await vi.advanceTimersByTimeAsync(3_000)
    await expect.poll(() => erased.mock.calls.length).toBe(1)
  })

  it('does not establish a link if the room reports the wrong identity for the peer', async () => {
    const [alice] = await securePair()
    const [, stranger] = await securePair()
    open.push(alice, stranger)
    alice.other = stranger
    stranger.other = alice
    meet([alice, stranger])
    alice.link.requestKeys()
    await expect.poll(() => alice.drops).toContain('wrong-peer')
    expect([alice.up, stranger.up]).toEqual([0, 0])
  })
})
