// Giving out prekeys: each once, and slowly to unknown senders.

import { describe, expect, it } from 'vitest'
import { PrekeyDispenser } from '../../../protocol/mail/mailbox/prekey-dispenser.ts'
import { MemoryOwnerStore } from './memory-store.ts'

const HEAD = Uint8Array.of(1, 2, 3)
const prekeys = (count: number) =>
  Array.from({ length: count }, (_, id) => ({ id, bytes: Uint8Array.of(id) }))

function desk(count: number): { desk: PrekeyDispenser; store: MemoryOwnerStore } {
  const store = new MemoryOwnerStore()
  const desk = new PrekeyDispenser(store)
  expect(desk.publish({ head: HEAD, oneTime: prekeys(count) })).toBe(count)
  return { desk, store }
}

describe('prekey dispenser', () => {
  it('prekey dispenser: is empty before the first publication, which opens the mailbox', () => {
    const store = new MemoryOwnerStore()
    const empty = new PrekeyDispenser(store)
    expect(empty.draw('contact', 0)).toBeUndefined()
    expect(store.opened).toBe(false)
    empty.publish({ head: HEAD, oneTime: [] })
    expect(store.opened).toBe(true)
    expect(empty.draw('contact', 0)).toEqual({ head: HEAD, oneTime: undefined, left: 0, few: false })
  })

  it('prekey dispenser: refuses a publication with too many or equal prekeys, and opens nothing', () => {
    const store = new MemoryOwnerStore()
    const empty = new PrekeyDispenser(store)
    expect(empty.publish({ head: HEAD, oneTime: prekeys(65) })).toBeUndefined()
    expect(empty.publish({ head: HEAD, oneTime: [...prekeys(1), ...prekeys(1)] })).toBeUndefined()
    expect(store.opened).toBe(false)
  })

  it('prekey dispenser: gives out each prekey once, and reports when few are left', () => {
    const { desk: drawn } = desk(18)
    const draws = Array.from({ length: 19 }, () => drawn.draw('contact', 0))
    expect(draws.map((each) => each?.oneTime?.[0])).toEqual([...prekeys(18).map(({ id }) => id), undefined])
    expect(draws.map((each) => each?.left)).toEqual([...prekeys(18).map(({ id }) => 17 - id), 0])
    expect(draws.map((each) => each?.few)).toEqual([false, ...Array(17).fill(true), false])
  })

  it('prekey dispenser: unknown senders get 32 at once, then one in ten seconds, otherwise the signed prekey alone', () => {
    const { desk: drawn } = desk(64)
    for (let n = 0; n < 32; n++) expect(drawn.draw('stranger', 1_000)?.oneTime).toBeDefined()
    expect(drawn.draw('stranger', 1_000)).toEqual({ head: HEAD, oneTime: undefined, left: 32, few: false })
    expect(drawn.draw('contact', 1_000)?.oneTime).toBeDefined()
    expect(drawn.draw('stranger', 10_999)?.oneTime).toBeUndefined()
    expect(drawn.draw('stranger', 11_000)?.oneTime).toBeDefined()
    expect(drawn.draw('stranger', 11_000)?.oneTime).toBeUndefined()
  })

  it('prekey dispenser: a request does not count for the rate limit if no prekey is left', () => {
    const { desk: drawn } = desk(0)
    for (let n = 0; n < 40; n++) drawn.draw('stranger', 0)
    drawn.publish({ head: HEAD, oneTime: prekeys(1) })
    expect(drawn.draw('stranger', 0)?.oneTime).toBeDefined()
  })
})
