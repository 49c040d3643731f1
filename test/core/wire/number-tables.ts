// Checks the tables of numeric codes in the wire format. The core and each feature have their own
// tables.

import { describe, expect, it } from 'vitest'
import { lookUpName } from '../../../protocol/core/base/formats/bytes.ts'

type Table = Readonly<Record<string, number>>

/**
 * `ever` lists every number that was ever used, with its name. Entries are never removed from it.
 */
export function describeNumbers(
  tables: readonly (readonly [
    what: string,
    table: Table,
    ever: Readonly<Record<number, string>>,
  ])[],
): void {
  describe.each(tables)('numbers of %s', (_, table, ever) => {
    const numbers = Object.values(table)

    it('are unique, non-zero, and fit into a byte', () => {
      expect(new Set(numbers).size).toBe(numbers.length)
      for (const number of numbers) {
        expect(number > 0 && number <= 0xff && Number.isInteger(number)).toBe(true)
      }
    })

    it('never change their meaning', () => {
      for (const [name, number] of Object.entries(table)) {
        expect(ever[number], `${name} = ${number} is not in the list yet`).toBe(name)
      }
    })

    it('can be looked up in their table, unlike unknown numbers', () => {
      for (let number = 0; number <= 0x1ff; number++) {
        expect(lookUpName(table, number)).toBe(
          Object.entries(table).find(([, value]) => value === number)?.[0],
        )
      }
    })
  })
}
