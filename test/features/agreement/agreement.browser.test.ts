// Tests agreements in Chromium, including a ban and decisions made while the edge is down.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type { ReadyAgreement } from '../../../client/features/agreement/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { losesLock, TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { verdictOn } from './signed-history.ts'

declare global {
  var voter: {
    waypost: ReadyWaypost
    room: ReadyRoom
    agreement: ReadyAgreement
    closedBy: string[]
  }
}

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'club, board, cached' } }),
    TestBrowser.launch(),
  ])
})
afterEach(() => browser.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('lets five pages ban a sixth, and the edge still enforces the ban after a restart', {
  timeout: 180_000,
}, async () => {
  const first = await browser.page()
  const pages = [first]
  while (pages.length < 6) {
    pages.push(await browser.tabBeside(first))
  }

  const ids: string[] = []
  for (const [at, page] of pages.entries()) {
    const id = await page.evaluate(
      async ([url, identity]) => {
        const waypost = await sdk.connect(url, { identity, relayOnly: true })
        const room = await waypost.room('club').ready
        const agreement = await sdk.openAgreement(room, {
          approve: ({ key }) => key !== `ban/${waypost.id}`,
        }).ready
        globalThis.voter = { waypost, room, agreement, closedBy: [] }
        room.on('state', (_, error) => error && voter.closedBy.push(error.code))

        return waypost.id
      },
      [edge.url, `voter-${at}`] as const,
    )

    ids.push(id)
  }

  const [sixth, banned] = [pages.pop() as typeof first, ids[5] as string]
  const { id, proof } = await first.evaluate(async (ids) => {
    await voter.agreement.updateMembers(ids)
    const { proof } = await voter.agreement.propose(`ban/${ids[5]}`, true)
    return {
      id: voter.agreement.id,
      proof: btoa(Array.from(proof, (byte) => String.fromCharCode(byte)).join('')),
    }
  }, ids)

  expect(await verdictOn(new Uint8Array(Buffer.from(proof, 'base64')), id)).toBe('valid')
  await sixth.waitForFunction(
    () => voter.closedBy.join() === 'not-allowed' && voter.agreement.state === 'closed',
  )

  for (const page of pages) {
    await page.waitForFunction(
      (banned) => voter.agreement.get(`ban/${banned}`)?.value && voter.room.peers.length === 4,
      banned,
    )
  }

  await edge.kill()
  await edge.up()
  const join = (room: string) =>
    sixth.evaluate(
      (room) =>
        voter.waypost.room(room).ready.then(
          () => 'joined',
          ({ code }) => code,
        ),
      room,
    )

  expect(await join('club')).toBe('not-allowed')
  expect(await join('another room')).toBe('joined')

  await first.evaluate(
    (banned) =>
      voter.agreement.propose(`ban/${banned}`, false, { timeoutMs: 90_000 }).then(() => {}),
    banned,
  )

  await expect.poll(() => join('club'), { timeout: 60_000, interval: 500 }).toBe('joined')
  await first.waitForFunction((banned) => voter.room.peers.some(({ id }) => id === banned), banned)
})

it('decides over direct links while the edge is down, and uploads the decision even after all members reload', {
  timeout: 180_000,
}, async () => {
  const first = await browser.page()
  const pages = [first, await browser.tabBeside(first)]
  const open = (page: typeof first, identity: string) =>
    page.evaluate(
      async ([url, identity]) => {
        const waypost = await sdk.connect(url, { identity })
        const room = await waypost.room('board').ready
        globalThis.voter = {
          waypost,
          room,
          agreement: await sdk.openAgreement(room).ready,
          closedBy: [],
        }

        return waypost.id
      },
      [edge.url, identity] as const,
    )

  const ids: string[] = []
  for (const [at, page] of pages.entries()) {
    ids.push(await open(page, `member-${at}`))
  }

  await first.evaluate((ids) => voter.agreement.updateMembers(ids).then(() => {}), ids)

  for (const page of pages) {
    await page.waitForFunction(
      () => voter.room.peers[0]?.via === 'direct' && voter.agreement.members.length === 2,
    )
  }

  await edge.kill()
  await first.evaluate(() =>
    voter.agreement.propose('plan', 'carry on', { timeoutMs: 90_000 }).then(() => {}),
  )

  for (const page of pages) {
    await page.reload()
  }

  await edge.up()
  await open(first, 'member-0')
  const second = pages[1] as typeof first
  await open(second, 'newcomer')
  await second.waitForFunction(() => voter.agreement.get('plan') !== undefined)

  for (const page of pages) {
    await page.reload()
  }

  await open(second, 'alone')
  expect(await second.evaluate(() => voter.agreement.get('plan')?.value)).toBe('carry on')
})

it('closes an agreement whose voting lock is lost, and votes again once it is reopened', async () => {
  const page = await browser.page()
  const room = await page.evaluateHandle(
    async (url) => (await sdk.connect(url, { identity: 'ada' })).room('cached').ready,
    edge.url,
  )
  const agreement = await room.evaluateHandle((room) => sdk.openAgreement(room).ready)
  await agreement.evaluate(async (agreement) => void (await agreement.propose('before', 1)))
  await losesLock(page, 'voting')
  await expect
    .poll(() => agreement.evaluate(({ state, error }) => `${state}: ${error?.message}`))
    .toMatch(/^closed: .* lock/)
  await room.evaluate(
    async (room) => void (await (await sdk.openAgreement(room).ready).propose('after', 2)),
  )
})
