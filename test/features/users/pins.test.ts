// Tests the table of pinned keys against a directory that may say anything.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { type Pin, PinTable, UNVERIFIED_PINS_MAX } from '../../../protocol/features/users/pins.ts'

const key = (name: string) => name as PeerId

function newTable(): PinTable {
  const table = new PinTable(key('own'))
  table.setOwnUser({ userId: 'ada', previousIds: [] })
  return table
}

function enter(table: PinTable, pin: Pin | undefined) {
  return pin && table.set(pin)
}

function observe(table: PinTable, userId: string, id: string, previousIds: string[] = []) {
  return enter(
    table,
    table.proposeFromDirectory({ userId, id: key(id), previousIds: previousIds.map(key) }),
  )
}

function verify(table: PinTable, userId: string, id: string) {
  return enter(table, table.proposeVerification(userId, key(id)))
}

it('follows an unverified user to a new key, but never back', () => {
  const table = newTable()
  observe(table, 'bob', 'first')

  const outcome = observe(table, 'bob', 'second', ['first'])
  expect(outcome?.keyChange).toMatchObject({ id: 'second', needsApproval: false })

  observe(table, 'bob', 'first')
  expect(table.get('bob')?.id).toBe('second')
  expect(table.contradicts('bob', key('first'))).toBe(true)
  expect(table.contradicts('bob', key('ephemeral'))).toBe(false)
})

it("reports a verified user's change once, and uses the new key only once it is approved", () => {
  const table = newTable()
  observe(table, 'bob', 'first')
  verify(table, 'bob', 'first')

  expect(observe(table, 'bob', 'second')?.keyChange?.needsApproval).toBe(true)
  expect(observe(table, 'bob', 'second')).toBeUndefined()
  expect(table.proposeAcceptance('bob', key('first'))).toBeUndefined()
  expect(table.findUser(key('second'))).toBeUndefined()

  expect(verify(table, 'bob', 'second')?.keyChange).toBeUndefined()
  expect(table.findUser(key('second'))).toBe('bob')
  expect(table.listAwaitingApproval()).toEqual([])
})

it('evicts neither a verified user nor one who is still being looked up', () => {
  const table = newTable()
  for (const userId of ['verified', 'in use', 'idle']) {
    observe(table, userId, `key of ${userId}`)
  }

  verify(table, 'verified', 'key of verified')

  for (let index = 0; index < 2 * UNVERIFIED_PINS_MAX; index++) {
    observe(table, `user ${index}`, `key ${index}`)
    expect(table.get('in use')).toBeDefined()
    observe(table, 'in use', 'key of in use')
  }

  expect(table.findUser(key('key of verified'))).toBe('verified')
  expect(table.findByKey(key('key of idle'))).toBeUndefined()
})

it('keeps its own and verified keys, and gives no key to two users, whatever it is told', async () => {
  const users = ['ada', 'bob', 'carol', 'eve']
  const anyKey = fc.constantFrom('own', 'a', 'b', 'c', 'd')
  const step = fc.record({
    isApproval: fc.boolean(),
    userId: fc.constantFrom(...users),
    id: anyKey,
    previousIds: fc.array(anyKey, { maxLength: 2 }),
  })

  await fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 40 }), (steps) => {
      const table = newTable()
      const verified = new Map([['ada', 'own']])

      for (const { isApproval, userId, id, previousIds } of steps) {
        if (!isApproval) {
          observe(table, userId, id, previousIds)
        } else if (verify(table, userId, id) !== undefined) {
          verified.set(userId, id)
        }

        const pinned = users.flatMap((each) => table.get(each)?.id ?? [])
        expect(new Set(pinned).size).toBe(pinned.length)

        for (const [user, verifiedKey] of verified) {
          expect(table.findUser(key(verifiedKey))).toBe(user)
          expect(table.contradicts(user, key(id))).toBe(id !== verifiedKey)
        }
      }
    }),
  )
})
