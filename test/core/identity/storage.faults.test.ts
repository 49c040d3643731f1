// Kills a process at random times while it commits. Every acknowledged commit must survive, and the
// pending one must be atomic. The file system outlives the process, so this does not simulate a
// power cut.

import { describe, expect, it } from 'vitest'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import { create, directory, kill, program } from './identity-directory.ts'
import { bytesOf } from './storage-suite.ts'

/** `KILLS=100` runs more rounds. */
const ROUNDS = Number(process.env.KILLS ?? 8)

describe('a process that is killed while it commits', () => {
  const source = `const { openPersistentIdentity } = await import('./client/core/identity/identity-manager.ts')
    const { bytesOf } = await import('./test/core/identity/storage-suite.ts')
    const { storage } = await openPersistentIdentity({ name: 'alice', directory })
    const known = await storage.get('number')
    for (let number = known === undefined ? 1 : Number(new TextDecoder().decode(known)) + 1; ; number++) {
      const changes = new Map([['number', new TextEncoder().encode(String(number))]])
      for (let i = 0; i < 10; i++) changes.set('value/' + i, bytesOf(number + i, (number * 977 + i * 4_111) % 9_000))
      changes.set('batch/' + number, bytesOf(number, 100))
      changes.set('batch/' + (number - 20), undefined)
      await storage.commit(changes)
      say(number)
    }`

  /** Checks that all entries come from the same commit, and returns its number. */
  async function check(): Promise<number> {
    const { storage, release } = await openPersistentIdentity({ name: 'alice', directory })
    const found = new Map(await storage.list(''))
    await release()

    if (found.size === 0) {
      return 0
    }

    const number = Number(new TextDecoder().decode(found.get('number')))
    const expected = new Map<string, Uint8Array>([
      ['number', new TextEncoder().encode(String(number))],
    ])

    for (let i = 0; i < 10; i++) {
      expected.set(`value/${i}`, bytesOf(number + i, (number * 977 + i * 4_111) % 9_000))
    }

    for (let batch = Math.max(1, number - 19); batch <= number; batch++) {
      expected.set(`batch/${batch}`, bytesOf(batch, 100))
    }

    expect([...found.keys()].sort()).toEqual([...expected.keys()].sort())

    for (const [key, value] of expected) {
      expect(
        Buffer.compare(found.get(key) as Uint8Array, value),
        `${key} of commit ${number}`,
      ).toBe(0)
    }

    return number
  }

  it('loses no acknowledged commit, and applies the pending one atomically', {
    timeout: 600_000,
  }, async () => {
    await create('alice')
    let last = 0

    for (let round = 0; round < ROUNDS; round++) {
      const { child, output } = program(source)
      const ended = new Promise((resolve) => child.stdout?.once('end', resolve))

      // In some rounds the process is killed while it opens the storage.
      if (round % 4 !== 3) {
        await expect
          .poll(() => output().length, { interval: 5, timeout: 120_000 })
          .toBeGreaterThan(0)
      }

      await new Promise((resolve) => setTimeout(resolve, Math.random() * 250))
      await kill(child)
      await ended
      const said = Number(output().at(-1) ?? last)
      const found = await check()
      expect(
        found,
        `round ${round}: the last acknowledged commit was ${said}`,
      ).toBeGreaterThanOrEqual(said)
      expect(found).toBeLessThanOrEqual(said + 1)
      last = found
    }

    expect(last).toBeGreaterThan(ROUNDS)
  })
})
