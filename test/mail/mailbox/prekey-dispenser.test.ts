// Handing out prekeys: each one only once, and at a limited rate.

import { describe, expect, it } from 'vitest'
import { PrekeyDispenser } from '../../../protocol/mail/mailbox/prekey-dispenser.ts'
import { MemoryOwnerStore } from './memory-store.ts'

const HEAD = Uint8Array.of(1, 2, 3)
const prekeys = (count: number) =>
  Array.from({ length: count }, (_, id) => ({ id, bytes: Uint8Array.of(id) }))

function published(count: number): { dispenser: PrekeyDispenser; store: MemoryOwnerStore } {
  const store = new MemoryOwnerStore()
  const dispenser = new PrekeyDispenser(store)
  expect(dispenser.publish({ head: HEAD, oneTime: prekeys(count) })).toBe(count)
  return { dispenser, store }
}

describe('prekey dispenser', () => {
  it('has nothing to hand out before the first publication, which opens the mailbox', () => {
    const store = new MemoryOwnerStore()
    const empty = new PrekeyDispenser(store)
    expect(empty.draw(0)).toBeUndefined()
    expect(store.opened).toBe(false)
    empty.publish({ head: HEAD, oneTime: [] })
    expect(store.opened).toBe(true)
    expect(empty.draw(0)).toEqual({ head: HEAD, oneTime: undefined, left: 0, few: false })
  })

  it('rejects a publication with too many or duplicate prekeys, without opening the mailbox', () => {
    const store = new MemoryOwnerStore()
    const empty = new PrekeyDispenser(store)
    expect(empty.publish({ head: HEAD, oneTime: prekeys(65) })).toBeUndefined()
    expect(empty.publish({ head: HEAD, oneTime: [...prekeys(1), ...prekeys(1)] })).toBeUndefined()
    expect(store.opened).toBe(false)
  })

  it('hands out each prekey once, and reports when few are left', () => {
    const { dispenser: drawn } = published(18)
    const draws = Array.from({ length: 19 }, () => drawn.draw(0))
    expect(draws.map((each) => each?.oneTime?.[0])).toEqual([...prekeys(18).map(({ id }) => id), undefined])
    expect(draws.map((each) => each?.left)).toEqual([...prekeys(18).map(({ id }) => 17 - id), 0])
    expect(draws.map((each) => each?.few)).toEqual([false, ...Array(17).fill(true), false])
  })

  it('hands out 32 prekeys at once and then one every ten seconds, and otherwise returns only the signed prekey', () => {
    const { dispenser: drawn } = published(64)
    for (let n = 0; n < 32; n++) expect(drawn.draw(1_000)?.oneTime).toBeDefined()
    expect(drawn.draw(1_000)).toEqual({ head: HEAD, oneTime: undefined, left: 32, few: false })

    expect(drawn.draw(10_999)?.oneTime).toBeUndefined()
    expect(drawn.draw(11_000)?.oneTime).toBeDefined()
    expect(drawn.draw(11_000)?.oneTime).toBeUndefined()
  })

  it('does not charge the rate limit when no prekey is left', () => {
    const { dispenser: drawn } = published(0)
    for (let n = 0; n < 40; n++) drawn.draw(0)
    drawn.publish({ head: HEAD, oneTime: prekeys(1) })
    expect(drawn.draw(0)?.oneTime).toBeDefined()
  })
})
