// Tests what a client concludes when the edge refuses to store a message or an acknowledgement.

import { expect, it } from 'vitest'
import type { ClientReport } from '../../../client/core/base/status-report.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import { DAY, HOUR, MINUTE, SECOND, startTeam, type Tab } from '../../sim/clients/team.ts'

/** Starts with two peers who have written to each other, and so know each other's access keys. */
async function start({ isOpenEdge = false } = {}) {
  const team = await startTeam(isOpenEdge ? { vars: { TOKEN_SECRET: undefined } } : {})
  const options = isOpenEdge ? { token: undefined } : {}
  const ada = await openCorrespondent(team.device('ada'), options)
  const bob = await openCorrespondent(team.device('bob'), options)

  await bob.send('hello', { to: ada.id })
  await team.advance(5 * SECOND)
  await ada.send('hello', { to: bob.id })
  await team.advance(MINUTE)

  for (const list of [ada.messages, ada.receipts, bob.messages, bob.receipts]) {
    list.length = 0
  }

  return { team, ada, bob }
}

const isPut = ({ method, url }: { method: string; url: string }) =>
  method === 'POST' && url.includes('/messages')

/** Refuses the tab's next puts, and collects those that it has refused. */
function refusePuts({ page }: Tab, count: number, status: number, code: string): string[] {
  const urls: string[] = []

  page.intercept = async (request, forward) => {
    if (!isPut(request) || urls.length >= count) {
      return forward()
    }

    urls.push(request.url)
    return FakeResponse.json({ error: { code, message: `because of ${code}` } }, { status })
  }

  return urls
}

/** Collects the tab's requests for a challenge, which precede each first proof of work. */
function watchChallenges({ page }: Tab): string[] {
  const urls: string[] = []

  page.intercept = (request, forward) => {
    if (request.url.includes('challenge=only')) {
      urls.push(request.url)
    }

    return forward()
  }

  return urls
}

// The edge answers with the first two if an upload is too slow, or breaks off.
const TEMPORARY_REFUSALS = [
  [408, 'timeout'],
  [400, 'malformed'],
  [404, 'not-found'],
] as const

it.each(TEMPORARY_REFUSALS)('repeats a message after %i %s', async (status, code) => {
  const { team, ada, bob } = await start()
  refusePuts(ada.tab, 1, status, code)

  await ada.send('news', { to: bob.id })
  await team.advance(5 * SECOND)

  const { failures } = ada.tab.waypost.status().report as ClientReport
  expect(bob.messages).toEqual(['news'])
  expect(failures?.['mail: writing to a mailbox']?.last).toMatch(`because of ${code}`)
})

it.each([...TEMPORARY_REFUSALS, [403, 'country-denied'] as const])(
  'repeats an acknowledgement after %i %s',
  async (status, code) => {
    const { team, ada, bob } = await start()
    refusePuts(bob.tab, 1, status, code)

    await ada.send('news', { to: bob.id })
    await team.advance(MINUTE)

    expect(ada.receipts.at(-1)?.state).toBe('handled')
  },
)

it.each([
  [500, 'internal'],
  [503, 'unavailable'],
  [429, 'quota'],
])('acknowledges within a minute once the edge stops answering %i %s', async (status, code) => {
  const { team, ada, bob } = await start()
  refusePuts(bob.tab, Infinity, status, code)
  await ada.send('news', { to: bob.id })
  await team.advance(20 * MINUTE)

  bob.tab.page.intercept = undefined
  await team.advance(MINUTE + SECOND)

  expect(ada.receipts.at(-1)?.state).toBe('handled')
})

it('acknowledges within a minute once a proxy reaches the edge again', async () => {
  const { team, ada, bob } = await start()
  bob.tab.page.intercept = async (request, forward) =>
    isPut(request) ? new FakeResponse('Bad Gateway', { status: 502 }) : forward()
  await ada.send('news', { to: bob.id })
  await team.advance(20 * MINUTE)

  bob.tab.page.intercept = undefined
  await team.advance(MINUTE + SECOND)

  expect(ada.receipts.at(-1)?.state).toBe('handled')
})

it("rarely repeats an acknowledgement that the sender's mailbox keeps refusing", async () => {
  const { team, ada, bob } = await start()
  const refused = refusePuts(bob.tab, Infinity, 403, 'bad-access')
  await ada.send('news', { to: bob.id })
  await team.advance(2 * HOUR)

  refused.length = 0
  await team.advance(2 * HOUR)

  expect(refused).toHaveLength(2)
})

it('repeats a message however often its challenge has expired', async () => {
  const { team, ada, bob } = await start()
  refusePuts(ada.tab, 5, 410, 'stale-proof-of-work')

  await ada.send('news', { to: bob.id })
  await team.advance(5 * SECOND)

  expect(bob.messages).toEqual(['news'])
})

it("fails a message with the edge's reason if the edge denies the request", async () => {
  const { ada, bob } = await start()
  refusePuts(ada.tab, 1, 403, 'feature-off')

  await expect(ada.send('news', { to: bob.id })).rejects.toThrow('because of feature-off')
})

it.each([-3, 3])('acknowledges mail with a clock that is off by %i days', async (days) => {
  const { team, ada, bob } = await start()
  bob.tab.page.dateErrorMs = days * DAY
  await team.advance(MINUTE)

  await ada.send('news', { to: bob.id })
  await team.advance(MINUTE)

  expect(ada.receipts.at(-1)?.state).toBe('handled')
})

it("keeps a mailbox's access key if only our clock is wrong", async () => {
  const { team, ada, bob } = await start({ isOpenEdge: true })
  await bob.tab.close()
  ada.tab.page.dateErrorMs = 3 * DAY
  await team.advance(MINUTE)
  await ada.send('early', { to: bob.id })

  ada.tab.page.dateErrorMs = 0
  await team.advance(HOUR)
  const challenges = watchChallenges(ada.tab)
  await ada.send('punctual', { to: bob.id })

  expect(challenges).toEqual([])
})

it('falls back on a proof of work if the access key is wrong, and keeps doing so', async () => {
  const { team, ada, bob } = await start({ isOpenEdge: true })
  await bob.tab.close()
  refusePuts(ada.tab, 1, 403, 'bad-access')
  await ada.send('first', { to: bob.id })

  await team.advance(HOUR)
  const challenges = watchChallenges(ada.tab)
  await ada.send('second', { to: bob.id })

  expect(challenges).toHaveLength(1)
})
