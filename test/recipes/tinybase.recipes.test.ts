// Tests the TinyBase synchronizer against a real edge. A poll ends before the periodic comparison, so that cannot hide a failure.

import { createMergeableStore } from 'tinybase'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { WaypostError } from '../../client/index.ts'
import { newRoom, openClient } from '../support/clients.ts'
import { FlakyProxy } from '../support/flaky-proxy.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { createWaypostSynchronizer } from './generated/tinybase/waypost-synchronizer.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

/** Joins with a store that already has one row. */
async function enter(name: string, pet: string, url = edge.url) {
  const waypost = await openClient(url)
  const room = await waypost.join(name)
  const store = createMergeableStore()
  const add = (id: string) => store.setCell('pets', id, 'legs', 4)
  add(pet)
  const errors: unknown[] = []
  const synchronizer = await createWaypostSynchronizer(store, room, (error) => errors.push(error)).startSync()
  const has = (...pets: string[]) => expect.poll(() => store.getRowIds('pets').sort()).toEqual(pets)
  return { waypost, room, channel: room.channel('tinybase'), store, synchronizer, errors, add, has }
}

async function pair(url?: string) {
  const ada = await enter(newRoom(), 'cat', url)
  const bob = await enter(ada.room.name, 'dog', url)
  const bothHave = (...pets: string[]) => Promise.all([ada.has(...pets), bob.has(...pets)])
  await bothHave('cat', 'dog')
  return { ada, bob, bothHave }
}

describe('the TinyBase synchronizer', { tags: ['slow'] }, () => {
  it('merges three stores, and syncs deletions and values without any timeout', async () => {
    const { ada, bob, bothHave } = await pair()
    const eve = await enter(ada.room.name, 'fox')
    await Promise.all([bothHave('cat', 'dog', 'fox'), eve.has('cat', 'dog', 'fox')])
    eve.store.setValue('open', true).delRow('pets', 'dog')
    await bothHave('cat', 'fox')
    expect(bob.store.getValue('open')).toBe(true)
    expect([ada, bob, eve].flatMap(({ errors }) => errors)).toEqual([])
  })

  it('merges the edits that were made during an outage', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    const { ada, bob, bothHave } = await pair(proxy.url)
    proxy.refuse()
    await expect.poll(() => ada.room.state).toBe('reconnecting')
    ada.add('elk')
    bob.add('fox')
    proxy.recover()
    await bothHave('cat', 'dog', 'elk', 'fox')
  })

  it('syncs again when only one side has seen the other leave and return', async () => {
    const { ada, bob, bothHave } = await pair()
    await ada.waypost.block(bob.waypost.id)
    ada.add('elk')
    bob.add('fox')
    await expect.poll(() => bob.errors).not.toEqual([])
    await ada.waypost.block(bob.waypost.id, false)
    await bothHave('cat', 'dog', 'elk', 'fox')
  })

  it.each(['the periodic comparison', 'a `missed` event'])('repairs a lost edit at %s', async (occasion) => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
    onTestFinished(() => void vi.useRealTimers())
    const { ada, bothHave } = await pair()
    const timeout = new WaypostError('timeout', 'the message timed out')
    const send = vi.spyOn(ada.channel, 'send').mockRejectedValue(timeout)
    ada.add('elk')
    await expect.poll(() => ada.errors).toContain(timeout)
    send.mockRestore()
    if (occasion.includes('missed')) await edge.restart({})
    else vi.advanceTimersByTime(30_000)
    await bothHave('cat', 'dog', 'elk')
  })

  it('reports malformed and oversized messages, and keeps working', async () => {
    const { ada, bob, bothHave } = await pair()
    for (const frame of [null, 7, ['id', 3, 'not a change']]) await bob.channel.send(frame)
    await expect.poll(() => ada.errors.length).toBe(3)
    bob.store.setValue('large', 'x'.repeat(2 ** 24))
    await expect.poll(() => bob.errors).toContainEqual(expect.objectContaining({ code: 'too-large' }))
    bob.add('elk')
    await bothHave('cat', 'dog', 'elk')
  })

  it('stops when it is destroyed, and when its room closes', async () => {
    const { ada, bob } = await pair()
    await ada.synchronizer.destroy()
    const frames: unknown[] = []
    ada.channel.on('message', (frame) => void frames.push(frame))
    bob.add('elk')
    await expect.poll(() => JSON.stringify(frames)).toContain('elk')
    await ada.has('cat', 'dog')
    await bob.room.close()
    await expect.poll(() => bob.synchronizer.isAutoSaving()).toBe(false)
  })
})
