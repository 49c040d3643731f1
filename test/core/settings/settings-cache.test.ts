// Tests the cache of parsed settings.

import { expect, it } from 'vitest'
import { memoized } from '../../../protocol/core/edge/settings/setting-types.ts'

interface Given {
  readonly many?: string
  readonly few?: string
}

it('the settings cache parses settings once, and again when one of them changes', () => {
  let reads = 0
  const read = ({ many = '5', few = '1' }: Given) => [Number(many), Number(few), ++reads]
  const rules = memoized<Given, number[]>(['many', 'few'], read)
  expect([{}, {}, { many: '7' }, { many: '7' }, { many: '7', few: '2' }, {}].map(rules)).toEqual([
    [5, 1, 1],
    [5, 1, 1],
    [7, 1, 2],
    [7, 1, 2],
    [7, 2, 3],
    [5, 1, 4],
  ])
})

it('the settings cache throws on every read of invalid settings, instead of returning the last valid value', () => {
  const rules = memoized<Given, number>(['many'], ({ many = '5' }) => {
    if (Number.isNaN(Number(many))) {
      throw new RangeError('many must be a number')
    }

    return Number(many)
  })

  expect(rules({})).toBe(5)

  for (let n = 0; n < 2; n++) {
    expect(() => rules({ many: 'x' })).toThrow('many must be')
  }

  expect(rules({})).toBe(5)
})
