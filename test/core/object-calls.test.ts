// Tests calls from one Durable Object to another: when a call is retried, and which stub it uses.

import { expect, it } from 'vitest'
import { OrderedCalls } from '../../durable-objects/core/object-calls.ts'

/**
 * Creates a caller whose first attempts throw the given errors. Stubs are numbers, and `used` lists
 * the stub of each attempt.
 */
function failingWith(...errors: Error[]) {
  let made = 0
  const used: number[] = []
  const calls = new OrderedCalls(() => made++)
  const use = (stub: number) => {
    used.push(stub)

    if (errors.length > 0) {
      throw errors.shift()
    }

    return 'answer'
  }

  return { used, call: () => calls.call('object', use) }
}

it('a failed object call is retried on a new stub, which later calls reuse', async () => {
  const { used, call } = failingWith(new Error('reset'))
  expect([await call(), await call()]).toEqual(['answer', 'answer'])
  expect(used).toEqual([0, 1, 1])
})

it('an object call that fails twice rejects with the second error', async () => {
  await expect(failingWith(new Error('first'), new Error('second')).call()).rejects.toThrow(
    'second',
  )
})

it('a call to an overloaded object is not retried, but the stub is replaced', async () => {
  const { used, call } = failingWith(Object.assign(new Error('overloaded'), { overloaded: true }))
  await expect(call()).rejects.toThrow('overloaded')
  await call()
  expect(used).toEqual([0, 1])
})
