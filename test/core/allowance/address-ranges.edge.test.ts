// Tests how many allowances the holder of an IPv6 range gets.

import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import type { Env } from '../../../workers/core/feature.ts'
import { getAddressPayer } from '../../../workers/core/payments.ts'

/** Counts the different payers among 256 addresses. */
async function payersOf(addressAt: (index: number) => string): Promise<number> {
  const payers = Array.from({ length: 256 }, (_, index) => {
    const headers = { 'CF-Connecting-IP': addressAt(index) }
    return getAddressPayer(new Request('https://edge.example', { headers }), env as unknown as Env)
  })

  return new Set(await Promise.all(payers)).size
}

const hex = (value: number) => value.toString(16)

it('gives a /56 two allowances, and a /48 eight', async () => {
  expect(await payersOf((index) => `2001:db8:1:${hex(0x700 + index)}::1`)).toBe(2)
  expect(await payersOf((index) => `2001:db8:1:${hex(index * 251)}::1`)).toBe(8)
})

it('keeps other ranges and IPv4 addresses apart', async () => {
  expect(await payersOf((index) => `2001:db8:${hex(index)}::1`)).toBe(256)
  expect(await payersOf((index) => `203.0.113.${index}`)).toBe(256)
})
