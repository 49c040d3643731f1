// Tests reports of direct connection attempts in workerd. A report goes from the route to the
// metrics service, and its effect appears in the bootstrap response.

import { evictDurableObject } from 'cloudflare:test'
import { describe, expect, it } from 'vitest'
import type { AttemptInfo, PathInfo } from '../../../protocol/core/edge/bootstrap.ts'
import { askWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { metricsObject, service } from './network.edge.ts'

const SETTINGS = { REPORT_EVERY_MS: 200 }

interface Caller {
  readonly asn: number
  readonly address: string
}
const caller = (asn: number, prefix: number, host = 1): Caller => ({
  asn,
  address: `10.${asn}.${prefix}.${host}`,
})

async function bootstrap({ asn, address }: Caller, settings: object = SETTINGS) {
  const init = { headers: { 'CF-Connecting-IP': address }, cf: { asn } }
  const response = await askWith(settings, 'https://edge.example/v1/bootstrap?tab=peer', init)
  return (await response.json()) as { paths: PathInfo; attempts?: AttemptInfo }
}

let peers = 0

async function report({ asn, address }: Caller, peer: object, opened = false): Promise<number> {
  const pass = await passFor(new Uint8Array(32).fill(++peers))
  const headers = { 'CF-Connecting-IP': address, Authorization: `Bearer ${pass}` }
  const body = JSON.stringify({
    nat: 'cone',
    peer: { tab: 'peer', nat: 'symmetric', ...peer },
    opened,
  })

  const init = { method: 'POST', headers, body, cf: { asn } }
  return (await askWith(SETTINGS, 'https://edge.example/v1/attempts', init)).status
}

async function attempt(from: Caller, to: Caller, opened = false): Promise<void> {
  expect(await report(from, { ticket: (await bootstrap(to)).attempts?.ticket }, opened)).toBe(204)
}

let askers = 0
const rarelyWorkingFor = async (asn: number) =>
  (await bootstrap(caller(asn, 250, ++askers))).attempts?.rarelyWorking

describe('direct connection attempts', () => {
  it('marks a pair of providers as rarely working only after failures from many IP prefixes, until attempts succeed', async () => {
    for (let i = 0; i < 24; i++) {
      await attempt(caller(3, 0, i), caller(2, i))
    }

    for (let i = 0; i < 24; i++) {
      await attempt(caller(1, i), caller(2, i))
    }

    await expect.poll(() => rarelyWorkingFor(1)).toEqual(['cone 2 symmetric'])
    expect(await rarelyWorkingFor(2)).toEqual(['symmetric 1 cone'])
    expect(await rarelyWorkingFor(3)).toEqual([])

    await evictDurableObject(metricsObject())
    expect(await service.reportIsolate({}, [], 'local')).toEqual(['1 cone 2 symmetric'])

    for (const i of [100, 101]) {
      await attempt(caller(1, i), caller(2, i), true)
    }

    await expect.poll(() => rarelyWorkingFor(1)).toEqual([])
  })

  it('rejects a report whose ticket was altered or belongs to another endpoint', async () => {
    const ticket = (await bootstrap(caller(5, 1))).attempts?.ticket ?? ''
    const invalid = [
      {},
      { ticket: ticket.replace(/^5/, '6') },
      { ticket, tab: 'other' },
      { ticket, nat: 'x' },
    ]

    for (const peer of invalid) {
      expect(await report(caller(4, 1), peer)).toBe(400)
    }

    expect(await report(caller(4, 1), { ticket })).toBe(204)
  })

  it('issues no ticket when reports are disabled, but still returns the site id', async () => {
    const off = { REPORT_EVERY_MS: 0 }
    const [one, same, other] = await Promise.all(
      [1, 1, 2].map((host) => bootstrap(caller(7, 1, host), off)),
    )
    expect(one?.attempts).toBeUndefined()
    expect(one?.paths.site).toBe(same?.paths.site)
    expect(one?.paths.site).not.toBe(other?.paths.site)
  })
})
