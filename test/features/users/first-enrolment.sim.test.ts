// Tests that a device's first enrolment also gets it its pass, and reads the directory only once.

import { expect, it, onTestFinished, vi } from 'vitest'
import { type FakeRequest, FakeResponse } from '../../sim/clients/platform/http.ts'
import { fakeFetch } from '../../sim/clients/platform/network.ts'
import { errorCode, startTeam, type Team, type TeamOptions } from '../../sim/clients/team.ts'

const ENROLMENT = 'PUT /v1/users/me'
const NO_MAIL = { features: [] }
/** Anything longer has a pass request in place of its pass. */
const PASS_AND_TOKEN_LENGTH_MAX = 2_000

const hasPassRequest = ({ headers }: FakeRequest) =>
  (headers.get('Authorization') ?? '').length > PASS_AND_TOKEN_LENGTH_MAX

/** `proxy` may answer a request in place of the edge. */
async function start(
  options?: TeamOptions,
  proxy?: (request: FakeRequest) => FakeResponse | undefined,
) {
  const team = await startTeam(options)
  const answer = team.edge.answer.bind(team.edge)
  const requests: FakeRequest[] = []

  team.edge.answer = async (request) => {
    requests.push(request)
    return proxy?.(request) ?? answer(request)
  }

  const listNames = () =>
    requests
      .map(({ method, url }) => `${method} ${new URL(url).pathname}`)
      .filter((name) => name === ENROLMENT || name.endsWith('/passes'))

  return { team, requests, listNames }
}

/** Resolves to the edge's response to a copy of the request, with these changes. */
async function replay(team: Team, { url, method, headers, body }: FakeRequest, changes = {}) {
  const eve = await team.device('eve').open(NO_MAIL)
  const request = { url, method, headers, body, ...changes }

  return eve.run(() => fakeFetch(new URL(request.url), request))
}

it('needs no other request for a pass, not even for mail', async () => {
  const { team, listNames } = await start()

  const ada = await team.device('ada').open()
  await ada.run((waypost) => team.sdk.listDevices(waypost))

  expect(listNames()).toEqual([ENROLMENT])
})

it('does the proof of work that the edge demands, with the challenge from its refusal', async () => {
  const vars = { FREE_PASSES_PER_HOUR: 0, PROOF_OF_WORK_BITS: 3 }
  const { team, listNames } = await start({ vars })

  const ada = await team.device('ada').open(NO_MAIL)

  expect(ada.waypost.userId).toBe('ada')
  expect(listNames()).toEqual([ENROLMENT, 'POST /v1/passes', ENROLMENT])
})

it('gets its pass separately if a proxy refuses so long a header', async () => {
  const refuseLongHeaders = (request: FakeRequest) =>
    hasPassRequest(request) ? new FakeResponse('Too large', { status: 431 }) : undefined
  const { team } = await start({}, refuseLongHeaders)

  const ada = await team.device('ada').open(NO_MAIL)

  expect(ada.waypost.userId).toBe('ada')
})

it('gets its pass separately if so long a header breaks the connection', async () => {
  const { team } = await start({}, (request) => {
    for (const page of hasPassRequest(request) ? team.device('ada').pages : []) {
      page.breakConnections({ page: true, edge: true })
    }

    return hasPassRequest(request) ? new FakeResponse(null) : undefined
  })

  const ada = await team.device('ada').open(NO_MAIL)

  expect(ada.waypost.userId).toBe('ada')
})

it('does not repeat an enrolment that is refused for good', async () => {
  const { team, listNames } = await start()
  await team.device('ada').open(NO_MAIL)

  const code = await errorCode(team.device('ada', 'phone').open({ ...NO_MAIL, version: 2 }))

  expect(code).toBe('identity-conflict')
  expect(listNames()).toEqual([ENROLMENT, ENROLMENT])
})

it('gives no pass to someone who replays the request', async () => {
  const { team, requests } = await start()
  await team.device('ada').open(NO_MAIL)

  const response = await replay(team, requests.find(hasPassRequest)!)

  expect([response.status, response.headers.get('Waypost-Pass')]).toEqual([401, null])
})

it.for([
  ['with a forged token', 403, (request: FakeRequest) => ({ headers: withForgedToken(request) })],
  [
    'on another route',
    401,
    ({ url }: FakeRequest) => ({
      url: url.replace('users/me', 'devices'),
      method: 'GET',
      body: undefined,
    }),
  ],
] as const)('gives no pass for an unused request %s', async ([, status, change]) => {
  const loseRequest = (request: FakeRequest) =>
    isFirst(request) ? new FakeResponse(null, { status: 431 }) : undefined
  const isFirst = (request: FakeRequest) => requests.find(hasPassRequest) === request
  const { team, requests } = await start({}, loseRequest)
  await team.device('ada').open(NO_MAIL)

  const unused = requests.find(hasPassRequest)!
  const response = await replay(team, unused, change(unused))

  expect([response.status, response.headers.get('Waypost-Pass')]).toEqual([status, null])
})

function withForgedToken({ headers }: FakeRequest): Record<string, string> {
  const forged = headers.get('Authorization')!.replace(/\.[^.]*$/, '.AAAA')
  return { ...Object.fromEntries(headers), authorization: forged }
}

it.for([
  { lagMs: 400, reads: 1 },
  { lagMs: 600, reads: 2 },
])(
  "reads the user $reads times if the identity's shard takes $lagMs ms",
  async ({ lagMs, reads }) => {
    const { team } = await start()
    await team.device('bob').open(NO_MAIL)
    const { edge, world } = team

    // All objects of the simulated edge are called through this method.
    const prototype = Object.getPrototypeOf([...edge.objects.values()][0])
    const { call } = prototype
    const methods: unknown[] = []
    vi.spyOn(prototype, 'call').mockImplementation(async function (
      this: unknown,
      ...args: unknown[]
    ) {
      const method = /claimant|userState/.exec(JSON.stringify(args))?.[0]
      methods.push(method)
      if (method === 'claimant') {
        await new Promise<void>((resolve) =>
          world.at(world.nowMs + lagMs, () => edge.realm.run(resolve)),
        )
      }

      return call.apply(this, args)
    })
    onTestFinished(() => void vi.restoreAllMocks())

    await team.device('ada').open(NO_MAIL)

    expect(methods.filter((method) => method === 'userState')).toHaveLength(reads)
  },
)
