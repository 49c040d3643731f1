// Tests the check that ends the properties and schedules, which would pass silently if it broke.

import { expect, it } from 'vitest'
import { expectReleased } from './released.ts'

class Lane {
  #bytes = 0

  add(bytes: number): number {
    this.#bytes += bytes
    return this.#bytes
  }
}

it.each([1, -1, Number.NaN])('reports a nested private counter that is left at %d', (bytes) => {
  const lane = new Lane()
  const check = () =>
    expectReleased({ lanes: new Set([lane]) }, [{ 'lanes.*': ['#bytes'] }], 'link')
  check()

  lane.add(bytes)
  expect(check).toThrow(`link.lanes.*.#bytes holds ${bytes}`)
})

it('reports a collection that is not empty', () => {
  expect(() => expectReleased({ open: new Map([[1, 2]]) }, ['open'])).toThrow('open holds 1')
})

it.each(['#renamed', 'renamed'])('fails if the field %s does not exist', (field) => {
  expect(() => expectReleased(new Lane(), [field])).toThrow(`Lane has no field ${field}`)
})
