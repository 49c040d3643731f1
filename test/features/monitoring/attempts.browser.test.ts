// Tests that pages report their direct connection attempts to a real edge, and skip attempts that
// the edge expects to fail.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type { AttemptInfo } from '../../../protocol/core/edge/bootstrap.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, PageClient } from '../../support/pages/page-client.ts'
import { comingFrom, LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  const vars = { ICE_SERVERS: '[]', REPORT_EVERY_MS: 200 }
  ;[edge, browser] = await Promise.all([LocalEdge.start({ vars }), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(() => Promise.all([browser?.close(), edge?.stop()]))

async function attemptInfo(address: string): Promise<AttemptInfo> {
  const response = await fetch(new URL('/v1/bootstrap?tab=peer', edge.url), {
    headers: comingFrom(address),
  })
  return ((await response.json()) as { attempts: AttemptInfo }).attempts
}

async function reportFailure(i: number): Promise<void> {
  const peer = { tab: 'peer', nat: 'unknown', ticket: (await attemptInfo(`10.1.${i}.1`)).ticket }
  const headers = {
    ...comingFrom(`10.2.${i}.1`),
    Authorization: `Bearer ${await passFor(new Uint8Array(32).fill(i))}`,
  }
  const body = JSON.stringify({ nat: 'unknown', peer, opened: false })
  expect(
    (await fetch(new URL('/v1/attempts', edge.url), { method: 'POST', headers, body })).status,
  ).toBe(204)
}

/**
 * Joins two pages to a room. `chance` fixes their random numbers: below 1/20, a page makes an
 * attempt that it would otherwise skip.
 */
async function meet(
  chance: number,
  reports: unknown[] = [],
): Promise<readonly [PageClient, PageClient]> {
  const room = newRoom()
  const peers = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
  for (const [at, peer] of peers.entries()) {
    await peer.isAt(`10.3.${at}.1`)
    peer.page.on('response', (response) => {
      const request = response.request()
      if (request.method() === 'POST' && request.url().includes('/v1/attempts')) {
        reports.push([response.status(), request.postDataJSON().opened])
      }
    })

    await peer.page.evaluate((chance) => {
      const { random } = Math
      Math.random = () => chance + random() / 100

      // Delay the ICE candidates, so that each peer learns the other's network details before the
      // connection opens.
      const { addIceCandidate } = RTCPeerConnection.prototype
      RTCPeerConnection.prototype.addIceCandidate = async function (
        this: RTCPeerConnection,
        ...args: unknown[]
      ) {
        setTimeout(
          () => Reflect.apply(addIceCandidate, this, args).catch(() => {}),
          chance < 0.05 ? 1_000 : 60_000,
        )
      }
    }, chance)

    await peer.joins(edge.url, room)
  }

  return peers
}

it('pages skip direct connection attempts that have rarely succeeded, but still make and report one in twenty', async () => {
  for (let i = 0; i < 24; i++) {
    await reportFailure(i)
  }

  await expect.poll(async () => (await attemptInfo('10.4.0.1')).rarelyWorking).toHaveLength(1)

  for (const { page } of await meet(0.5)) {
    await expect
      .poll(() => page.evaluate(() => tab.waypost.status().links), { timeout: 12_000 })
      .toMatchObject([{ via: 'relay', notDirect: 'rarely-works' }])
  }

  await browser.closePages()

  const reports: unknown[] = []
  await areLinked(...(await meet(0, reports)), 'direct')
  await expect.poll(() => reports).toEqual([[204, true]])
})
