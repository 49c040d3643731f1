// How one object calls another: when a call is repeated, and which stub it uses.

import { expect, it } from 'vitest'
import { OrderedCalls } from '../../durable-objects/core/object-calls.ts'

/** Returns calls whose stubs are numbered, and the stubs that `use` got. It throws the given errors first. */
function failingWith(...errors: Error[]) {
  let made = 0
  const used: number[] = []
  const calls = new OrderedCalls(() => made++)
  const use = (stub: number) => {
    used.push(stub)
    if (errors.length > 0) throw errors.shift()
    return 'answer'
  }
  return { used, call: () => calls.call('object', use) }
}

it('object calls: repeat a failed call on a new stub, and keep that stub', async () => {
  const { used, call } = failingWith(new Error('reset'))
  expect([await call(), await call()]).toEqual(['answer', 'answer'])
  expect(used).toEqual([0, 1, 1])
})

it('object calls: reject with the second failure', async () => {
  await expect(failingWith(new Error('first'), new Error('second')).call()).rejects.toThrow('second')
})

it('object calls: do not repeat a call to an overloaded object, and replace its stub', async () => {
  const { used, call } = failingWith(Object.assign(new Error('overloaded'), { overloaded: true }))
  await expect(call()).rejects.toThrow('overloaded')
  await call()
  expect(used).toEqual([0, 1])
})
