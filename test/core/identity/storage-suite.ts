// Checks for every implementation of an identity's storage. The same checks run against memory,
// SQLite and, in a real browser, IndexedDB, so they cannot use a test runner. A failed check
// throws.

import type { Storage, StorageEntry } from '../../../client/core/identity/storage.ts'

export interface Opened {
  readonly storage: Storage
  readonly release: () => Promise<void>
}

export interface StorageHost {
  /** Opens the identity with this name, creating it on first use. */
  open(name: string): Promise<Opened>
  forget(name: string): Promise<void>
}

type Check<Host> = (host: Host) => Promise<void>
type Changes = Readonly<Record<string, Uint8Array | undefined>>

const bytes = (...all: number[]) => Uint8Array.from(all)
export const changesOf = (changes: Changes) => new Map(Object.entries(changes))

export function bytesOf(seed: number, length: number): Uint8Array {
  const value = new Uint8Array(length)
  let state = (seed * 2_654_435_761 + 1) >>> 0

  for (let i = 0; i < length; i++) {
    state = (state * 1_664_525 + 1_013_904_223) >>> 0
    value[i] = state >>> 24
  }

  return value
}

function expectThat(condition: boolean, what: string): void {
  if (!condition) {
    throw new Error(`expected: ${what}`)
  }
}

const show = (entries: readonly StorageEntry[]) =>
  entries.map(([key, value]) => `${key}=${value.join('.')}`)

async function expectEntries(storage: Storage, expected: Changes, folder = ''): Promise<void> {
  const found = show(await storage.list(folder)).sort()
  const wanted = show(Object.entries(expected) as [string, Uint8Array][]).sort()
  expectThat(found.join('\n') === wanted.join('\n'), `${wanted.join(' ')}, not ${found.join(' ')}`)

  for (const [key, value] of Object.entries(expected)) {
    expectThat((await storage.get(key))?.join() === value?.join(), `get(${key}) returns the same`)
  }
}

async function expectCode(code: string, refused: Promise<unknown>): Promise<void> {
  const outcome = await refused.then(
    () => 'nothing',
    (error: { code?: string; name: string }) => error.code ?? error.name,
  )
  expectThat(outcome === code, `the error ${code}, but got ${outcome}`)
}

export const STORAGE_CHECKS: Readonly<Record<string, Check<Pick<StorageHost, 'open'>>>> = {
  'returns what was committed, and nothing that was deleted': async (host) => {
    const { storage, release } = await host.open('alice')
    expectThat((await storage.get('a')) === undefined, 'a new storage is empty')
    await storage.commit(changesOf({ a: bytes(1), b: bytes(2, 2), c: bytes() }))
    await expectEntries(storage, { a: bytes(1), b: bytes(2, 2), c: bytes() })
    await storage.commit(changesOf({ a: bytes(3), b: undefined, d: bytes(4), never: undefined }))
    await storage.commit(new Map())
    await expectEntries(storage, { a: bytes(3), c: bytes(), d: bytes(4) })
    expectThat((await storage.get('b')) === undefined, 'b was deleted')
    await release()
  },

  'copies values both when it stores them and when it returns them': async (host) => {
    const { storage, release } = await host.open('alice')
    const value = bytes(1, 2)
    const changes = changesOf({ a: value })
    const committing = storage.commit(changes)
    value.fill(9)
    changes.set('b', value)
    await committing
    ;(await storage.get('a'))?.fill(9)

    for (const [, each] of await storage.list('')) {
      each.fill(9)
    }

    await expectEntries(storage, { a: bytes(1, 2) })
    await storage.commit(changesOf({ part: bytes(0, 1, 2, 3).subarray(1, 3) }))
    await expectEntries(storage, { a: bytes(1, 2), part: bytes(1, 2) })
    await release()
  },

  'lists all keys under a folder, and no other keys': async (host) => {
    const { storage, release } = await host.open('alice')
    const keys = [
      'out',
      'out/a',
      'out/a/1',
      'out/a/b/c',
      'outer/1',
      'in/1',
      'ø/é\u0000\n',
      'a//b',
      '../../..',
      '😀',
    ]

    await storage.commit(new Map(keys.map((key, i) => [key, bytes(i)])))
    const list = async (folder: string) =>
      (await storage.list(folder))
        .map(([key]) => key)
        .sort()
        .join(' ')

    expectThat((await list('out/')) === 'out/a out/a/1 out/a/b/c', 'the keys under out/')
    expectThat((await list('out/a/')) === 'out/a/1 out/a/b/c', 'the keys under out/a/')
    expectThat((await list('a/')) === 'a//b', 'a key with an empty segment is listed')
    expectThat((await list('nowhere/')) === '', 'no keys under nowhere/')
    expectThat((await list('')) === [...keys].sort().join(' '), 'all keys are listed')

    for (const [i, key] of keys.entries()) {
      expectThat((await storage.get(key))?.[0] === i, key)
    }

    await release()
  },

  'sorts numeric keys by value, and lists any range of them': async (host) => {
    const { storage, release } = await host.open('alice')
    const numbers = [0, 1, 2, 9, 10, 11, 100, 999_999_999_999_999]
    const shuffled = [...numbers].sort((one, other) => (one % 7) - (other % 7))
    await storage.commit(new Map(shuffled.map((number) => [`log/bob/${number}`, bytes(1)])))
    await storage.commit(changesOf({ 'log/carol/5': bytes(1), 'log/bob': bytes(1) }))

    const list = async (...args: Parameters<Storage['list']>) =>
      (await storage.list(...args)).map(([key]) => key.split('/')[2]).join(' ')
    expectThat((await list('log/bob/')) === numbers.join(' '), 'all in order')
    expectThat(
      (await list('log/bob/', { after: 'log/bob/9' })) === numbers.slice(4).join(' '),
      'after 9',
    )
    expectThat((await list('log/bob/', { after: 'log/bob/3', limit: 2 })) === '9 10', 'two after 3')
    expectThat((await list('log/bob/', { before: 'log/bob/9' })) === '0 1 2', 'before 9')
    expectThat(
      (await list('log/bob/', { after: 'log/bob/1', before: 'log/bob/11' })) === '2 9 10',
      'between',
    )
    await release()
  },

  'applies commits in call order, and makes each commit visible atomically': async (host) => {
    const { storage, release } = await host.open('alice')
    const commits: Promise<void>[] = []
    const lists: Promise<readonly StorageEntry[]>[] = []

    for (let i = 0; i < 20; i++) {
      // Large values take longer to encrypt than the small ones after them.
      const large = bytesOf(i, i % 2 === 0 ? 100_000 : 1)
      commits.push(storage.commit(changesOf({ large, small: bytes(i), [`only ${i}`]: bytes(i) })))
      lists.push(storage.list(''))
    }

    await Promise.all(commits)

    for (const [i, entries] of (await Promise.all(lists)).entries()) {
      const values = new Map(entries)
      const [large, small] = [values.get('large'), values.get('small')]
      expectThat(values.size >= i + 3, `a list after commit ${i} includes that commit`)

      const shown = small?.[0] as number
      expectThat(
        large?.length === (shown % 2 === 0 ? 100_000 : 1),
        'both values come from the same commit',
      )
      expectThat(large?.[0] === bytesOf(shown, 1)[0], 'both values come from the same commit')
    }

    expectThat((await storage.get('small'))?.[0] === 19, 'the value of the last commit is stored')
    await release()
  },

  'isolates the entries of different identities from each other': async (host) => {
    const [alice, bob] = [await host.open('alice'), await host.open('bob')]
    await alice.storage.commit(changesOf({ a: bytes(1), b: bytes(2) }))
    await bob.storage.commit(changesOf({ b: bytes(3) }))
    await expectEntries(alice.storage, { a: bytes(1), b: bytes(2) })
    await expectEntries(bob.storage, { b: bytes(3) })
    await Promise.all([alice.release(), bob.release()])
  },

  'grants a lock to one caller at a time': async (host) => {
    const { storage, release } = await host.open('alice')
    let holders = 0
    const work = async () => {
      const unlock = await storage.lock('a/b')
      expectThat(++holders === 1, 'only one caller holds the lock')

      const count = (await storage.get('count'))?.[0] ?? 0
      await storage.commit(changesOf({ count: bytes(count + 1) }))
      holders--
      unlock()
    }

    await Promise.all([work(), work(), work()])
    expectThat((await storage.get('count'))?.[0] === 3, 'all three increments were stored')

    const [one, other] = [await storage.lock('one'), await storage.lock('other')]
    one()
    other()
    await release()
  },
}

/** Additional checks for persistent storage, which outlives its client. */
export const PERSISTENCE_CHECKS: Readonly<Record<string, Check<StorageHost>>> = {
  'retains all entries when it is reopened': async (host) => {
    const expected: Record<string, Uint8Array> = {}
    for (let round = 0; round < 4; round++) {
      const { storage, release } = await host.open('alice')
      await expectEntries(storage, expected)

      const [gone] = Object.keys(expected)
      const added = {
        [`round/${round}`]: bytesOf(round, round * 50_000),
        last: bytesOf(100 + round, 70),
      }
      await storage.commit(
        changesOf({ ...added, ...(gone !== undefined && { [gone]: undefined }) }),
      )

      if (gone !== undefined) {
        delete expected[gone]
      }

      Object.assign(expected, added)

      if (gone === 'last') {
        delete expected.last
      }

      await expectEntries(storage, expected)
      await release()
    }
  },

  'is shared by all clients that have the identity open': async (host) => {
    const [one, other] = [await host.open('alice'), await host.open('alice')]
    await one.storage.commit(changesOf({ a: bytes(1) }))
    await expectEntries(other.storage, { a: bytes(1) })

    const writes = [one, other].map(async ({ storage }, who) => {
      for (let i = 0; i < 20; i++) {
        await storage.commit(changesOf({ a: bytes(who, i), b: bytes(who, i) }))
      }
    })

    const reads = [one, other].map(async ({ storage }) => {
      for (let i = 0; i < 20; i++) {
        const { a, b } = Object.fromEntries(await storage.list(''))
        expectThat(
          i === 0 || b === undefined || a?.join() === b.join(),
          'both values come from the same commit',
        )
      }
    })

    await Promise.all([...writes, ...reads])
    await Promise.all([one.release(), other.release()])
  },

  'grants a lock to the next caller when the holder closes its storage': async (host) => {
    const [one, other] = [await host.open('alice'), await host.open('alice')]
    await one.storage.lock('tab')

    let isHeld = false
    const waiting = other.storage.lock('tab').then(() => {
      isHeld = true
    })
    await other.storage.list('')
    expectThat(!isHeld, 'the second caller waits for the lock')
    await one.release()
    await waiting

    const third = await host.open('alice')
    const refused = third.storage.lock('tab')
    refused.catch(() => {})
    await third.release()
    await expectCode('closed', refused)
    await other.release()
  },

  'lets a tab steal a lock, which then excludes its former holder': async (host) => {
    const [one, other] = [await host.open('alice'), await host.open('alice')]
    const lost = Promise.withResolvers<void>()
    const releaseLost = await one.storage.lock('tab', { onLost: lost.resolve })
    const releaseStolen = await other.storage.lock('tab', { steal: true })
    await lost.promise
    releaseLost()

    let isHeld = false
    const waiting = one.storage.lock('tab').then(() => {
      isHeld = true
    })
    await one.storage.list('')
    expectThat(!isHeld, 'the former holder waits for the lock')

    releaseStolen()
    await waiting
    await Promise.all([one.release(), other.release()])
  },

  'refuses a tab’s commits after another tab has taken over its fence': async (host) => {
    const [one, other] = [await host.open('alice'), await host.open('alice')]
    let lost = 0
    const stale = await one.storage.fence('tab', () => lost++)
    const unrelated = await one.storage.fence('tabs', () => lost++)
    await stale(changesOf({ a: bytes(1), b: bytes(1) }))

    const current = await other.storage.fence('tab', () => lost++)
    await current(changesOf({ a: bytes(2) }))
    await expectCode('storage-failed', stale(changesOf({ a: bytes(3), b: undefined })))
    await expectCode('storage-failed', stale(changesOf({})))
    expectThat(lost === 2, 'each refusal is reported')
    await current(changesOf({ c: bytes(2) }))
    await unrelated(changesOf({ d: bytes(1) }))
    await expectEntries(other.storage, { a: bytes(2), b: bytes(1), c: bytes(2), d: bytes(1) })
    await Promise.all([one.release(), other.release()])
  },

  'finishes pending commits when it closes, and refuses new ones': async (host) => {
    const { storage, release } = await host.open('alice')
    const committing = [0, 1, 2].map((i) => storage.commit(changesOf({ [i]: bytes(i) })))
    const releasing = release()
    await expectCode('closed', storage.commit(changesOf({ late: bytes(1) })))
    await Promise.all([...committing, releasing])
    await expectCode('closed', storage.get('0'))
    await expectCode('closed', storage.list(''))
    await expectCode('closed', storage.lock('a'))
    await release()

    const again = await host.open('alice')
    await expectEntries(again.storage, { 0: bytes(0), 1: bytes(1), 2: bytes(2) })
    await again.release()
  },

  'is deleted with its identity': async (host) => {
    const { storage, release } = await host.open('alice')
    await storage.commit(changesOf({ a: bytes(1) }))
    await release()
    await host.forget('alice')

    const again = await host.open('alice')
    await expectEntries(again.storage, {})
    await again.release()
  },
}
