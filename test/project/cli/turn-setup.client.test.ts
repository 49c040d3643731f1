// How `npx waypost secrets --turn` gets and checks its key, against a fake Cloudflare API.

import { createHmac } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { setUpTurn, type TurnSetup } from '../../../cli/worker/turn-setup.ts'
import { TURN_SECRET, TurnServer } from '../../support/network/turn-server.ts'
import { needs } from '../../support/requirements.ts'
import { CloudflareApi, TURN_KEY } from './cloudflare-api.ts'

const KEY_SECRETS = { TURN_KEY_ID: TURN_KEY.uid, TURN_KEY_API_TOKEN: TURN_KEY.key }

async function closedEdge(api: CloudflareApi): Promise<TurnSetup> {
  const env = await api.listen()
  return {
    workerName: 'chat',
    accountId: 'a'.repeat(32),
    vars: {},
    secrets: ['TOKEN_SECRET'],
    allowsTurnOnOpenEdge: false,
    env,
  }
}

it('creates a key, and allocates an address with its credentials', needs('coturn'), async () => {
  using api = new CloudflareApi()
  const server = await TurnServer.start()
  onTestFinished(() => server.stop())
  const username = `${Math.floor(Date.now() / 1_000) + 300}:deploy`
  const credential = createHmac('sha1', TURN_SECRET).update(username).digest('base64')
  api.turnServer = { urls: [server.url], username, credential }

  const { secrets, report, notice } = await setUpTurn(await closedEdge(api))

  expect(secrets).toEqual(KEY_SECRETS)
  expect(report).toContain('TURN from this machine: Works')
  expect(notice).toContain(TURN_KEY.uid)
})

it('stops the deploy if the server refuses the credentials', needs('coturn'), async () => {
  using api = new CloudflareApi()
  const server = await TurnServer.start()
  onTestFinished(() => server.stop())
  api.turnServer = { urls: [server.url], username: 'a', credential: 'wrong' }

  await expect(setUpTurn(await closedEdge(api))).rejects.toThrow(TURN_KEY.uid)
})

it('also finds the token in the field that the API reference names', async () => {
  using api = new CloudflareApi()
  api.turnTokenField = 'key'

  expect((await setUpTurn(await closedEdge(api))).secrets).toEqual(KEY_SECRETS)
})

it('takes a key from the environment, and keeps one that the Worker has', async () => {
  using api = new CloudflareApi()
  const setup = await closedEdge(api)

  const supplied = await setUpTurn({ ...setup, env: { ...setup.env, ...KEY_SECRETS } })
  const kept = await setUpTurn({ ...setup, secrets: ['TOKEN_SECRET', ...Object.keys(KEY_SECRETS)] })

  expect([supplied.secrets, kept.secrets]).toEqual([KEY_SECRETS, {}])
  expect(api.turnKeys).toEqual([])
})

it.each<[string, Partial<TurnSetup>]>([
  ['this edge is open', { secrets: [] }],
  ['its own TURN servers', { vars: { TURN_URLS: 'turn:turn.example.test' } }],
  ['configuration sets TURN_KEY_ID', { vars: { TURN_KEY_ID: '' } }],
  ['login cannot create a TURN key', { env: {} }],
  ['in which account', { accountId: undefined }],
  ['TURN_KEY_API_TOKEN is not set', { env: { TURN_KEY_ID: TURN_KEY.uid } }],
  ['status 401', { env: { ...KEY_SECRETS, TURN_KEY_API_TOKEN: 'mistyped' } }],
])('stops the deploy with "%s"', async (message, change) => {
  using api = new CloudflareApi()
  const setup = await closedEdge(api)
  const { CLOUDFLARE_TURN_API_BASE_URL } = setup.env
  const env = { CLOUDFLARE_TURN_API_BASE_URL, ...(change.env ?? setup.env) }

  await expect(setUpTurn({ ...setup, ...change, env })).rejects.toThrow(message)
  expect(api.turnKeys).toEqual([])
})

it('links to the dashboard if the API token may not create a key', async () => {
  using api = new CloudflareApi()
  api.refused = /turn_keys/

  await expect(setUpTurn(await closedEdge(api))).rejects.toMatchObject({
    message: expect.stringContaining('The stand-in refuses this'),
    hint: expect.stringContaining('https://dash.cloudflare.com/'),
  })
})
