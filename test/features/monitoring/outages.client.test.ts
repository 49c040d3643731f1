// Breaks a real edge in several ways, and checks what its operator is told. The edge runs in the
// production-like mode, so it has several isolates, its objects hibernate, and we can skip time.

import { globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, it, onTestFinished } from 'vitest'
import { callPlatform } from '../../../cli/local-edge/miniflare-edge.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'
import { body, rawSocket } from '../documents/helpers.ts'

const cloud = { latencyMs: 0 }
const POLL_MS = 30_000
const FREE_PLAN_DAILY = 100_000

async function startWebhook() {
  const webhook = await Webhook.start()
  onTestFinished(() => webhook.stop())
  return webhook
}

async function startBreakableEdge(settings = {}) {
  const webhook = await startWebhook()
  const vars = { ADMIN_TOKEN, ALERT_URL: webhook.url, ...settings }
  const edge = await LocalEdge.start({ cloud, vars })
  onTestFinished(() => edge.stop())

  const advance = (ms: number) => callPlatform(new URL(edge.url), 'advance', [ms])
  const changeDatabases = async (objectClass: string, change: (file: string) => void) => {
    await edge.kill()
    const files = globSync(`${edge.objects}/*${objectClass}/${'?'.repeat(64)}.sqlite`)
    expect(files).not.toEqual([])
    files.forEach(change)
    await edge.up()
  }

  return { url: edge.url, webhook, advance, changeDatabases }
}

function erase(file: string): void {
  for (const suffix of ['', '-wal', '-shm']) {
    rmSync(file + suffix, { force: true })
  }
}

function damage(file: string): void {
  erase(file)
  writeFileSync(file, 'damaged'.repeat(2_000))
}

/** Leaves the database readable, but makes the write of every new key fail. */
function breakWrites(file: string): void {
  using database = new DatabaseSync(file)
  const keys = database
    .prepare('SELECT quote(key) AS quoted FROM _cf_KV')
    .all()
    .map(({ quoted }) => quoted)
  const failsForNewKeys = `CASE WHEN key IN (${keys}) THEN key ELSE json('{' || key) END`
  database.exec(`CREATE INDEX damage ON _cf_KV (${failsForNewKeys})`)
}

/** Reads the verdict from each route that shows it. */
async function readVerdict(url: string) {
  const response = await fetch(`${url}/health`)
  const network = await (await fetch(`${url}/network/health`)).json()

  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}` }
  const metrics = await (await fetch(`${url}/metrics?network=default`, { headers })).text()
  const gauge = /waypost_network_health\{.*status="(\w+)"\} 1/.exec(metrics)?.[1]

  return { http: response.status, ...(await response.json()), network: network.status, gauge }
}

const GREEN = { http: 200, status: 'ok', network: 'healthy', gauge: 'healthy' }
const RED = { http: 503, status: 'unavailable', network: 'unhealthy', gauge: 'unhealthy' }

/** Resolves to whether it has worked. */
type Use = () => Promise<boolean>

async function prepareRoom(url: string): Promise<Use> {
  const waypost = await openClient(url)
  return async () => {
    const room = waypost.room('lobby')
    room.on('state', () => {})
    await expect.poll(() => room.state === 'online' || room.error !== undefined).toBe(true)

    const hasJoined = room.state === 'online'
    await room.close()
    return hasJoined
  }
}

async function prepareMail(url: string): Promise<Use> {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-outage-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))

  const owner = await openMailPeer(url, { identity: 'owner', directory })
  await hasMailbox(owner)
  await owner.waypost.close()
  return async () => (await fetch(`${url}/v1/mailboxes/${owner.id}/devices`)).ok
}

async function prepareDht(url: string): Promise<Use> {
  const waypost = await openClient(url)
  await putValue(waypost)
  return async () => (await fetch(`${url}/v1/dht/peers/${waypost.id}`)).ok
}

async function putValue(waypost: ReadyWaypost) {
  const dht = await openDht(waypost, { mesh: false }).ready
  return dht.put(new Uint8Array(10))
}

function editNotes(waypost: ReadyWaypost) {
  const notes = openPrivateDocument(waypost, 'notes')
  notes.on('state', () => {})
  body(notes).insert(0, 'an edit')
  return { notes, outcome: codeOf(notes.sync()) }
}

async function prepareDocument(url: string): Promise<Use> {
  const access = { id: new Uint8Array(32), self: { accessKey: new Uint8Array(32) } }

  // A log that works can tell that it has no such member.
  return async () => {
    const { socket, received, frames } = await rawSocket(url, access)
    await expect.poll(() => received.length).toBeGreaterThan(0)
    socket.close()
    return frames('denied').length > 0
  }
}

it.each([
  ['rooms', 'SignalingRoom', prepareRoom],
  ['mail', 'RelayMailbox', prepareMail],
  ['dht', 'DhtShard', prepareDht],
  ['documents', 'DocumentLog', prepareDocument],
])(
  'reports damaged databases of %s everywhere, until they are repaired',
  async (part, objectClass, prepare) => {
    const { url, webhook, advance, changeDatabases } = await startBreakableEdge()
    const use = await prepare(url)
    expect(await use()).toBe(true)
    expect(await readVerdict(url)).toMatchObject(GREEN)

    await changeDatabases(objectClass, damage)
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await use()).toBe(false)
      await advance(POLL_MS)
    }

    const { parts, ...verdict } = await readVerdict(url)
    expect(verdict).toMatchObject({ ...RED, reason: expect.stringContaining('are failing') })
    expect(Object.keys(parts).filter((name) => parts[name].status !== 'ok')).toEqual([part])
    await expect
      .poll(() => webhook.notices.find(({ alert }) => alert === 'outage')?.text)
      .toContain('are failing')

    // This is what clients check before they fail over.
    expect((await fetch(`${url}/v1/bootstrap`)).status).toBe(200)

    // A restart sets the edge's clock back, so we first skip the same time again.
    await changeDatabases(objectClass, erase)
    await advance(2 * POLL_MS)
    expect(await use()).toBe(true)
    await advance(MINUTE_MS + POLL_MS)
    expect(await readVerdict(url)).toMatchObject(GREEN)
  },
)

it('notices an outage even if metrics are turned off', async () => {
  const { url, webhook, advance, changeDatabases } = await startBreakableEdge({
    REPORT_EVERY_MS: 0,
  })
  const use = await prepareMail(url)
  await changeDatabases('RelayMailbox', damage)

  for (let attempt = 0; attempt < 2; attempt++) {
    await use()
    await advance(POLL_MS)
  }

  await expect.poll(() => webhook.notices).toMatchObject([{ alert: 'outage' }])
  expect(await readVerdict(url)).toMatchObject(RED)
})

it('notices documents that open, but cannot store an edit', async () => {
  const { url, changeDatabases } = await startBreakableEdge({ REPORT_EVERY_MS: 1_000 })
  const waypost = await openClient(url)
  const { notes, outcome } = editNotes(waypost)
  expect(await outcome).toBe('none')
  await notes.close()

  await changeDatabases('DocumentLog', breakWrites)
  editNotes(waypost)

  // The client may wait for its request's timeout before it reconnects.
  const readReason = async () => (await readVerdict(url)).parts.documents.reason
  await expect
    .poll(readReason, { interval: 500, timeout: 45_000 })
    .toBe('documents are failing with storage errors (1 of 1 recently used)')
})

it('says so if the verdict cannot be had', async () => {
  const { url, changeDatabases } = await startBreakableEdge({ NETWORK_VIEW: 'open' })
  await fetch(`${url}/health`)
  await changeDatabases('ServiceObject', damage)

  expect(await readVerdict(url)).toMatchObject({
    http: 503,
    status: 'unknown',
    reason: expect.stringContaining('metrics object'),
    network: 'unknown',
    gauge: 'unknown',
  })
})

it.each(['a request', "a document's socket"])(
  'names the setting, and stays healthy, if an allowance refuses %s',
  async (path) => {
    await waitOutMidnight()
    const webhook = await startWebhook()
    const vars = { ALERT_URL: webhook.url, ALLOWANCE_SCALE: '0.0000001' }
    await using edge = await startCloudEdge({ cloud, vars })
    const waypost = await openClient(edge.url)

    if (path === 'a request') {
      for (let attempt = 0; attempt < 12; attempt++) {
        expect(await codeOf(putValue(waypost))).toBe('quota')
      }
    } else {
      const { notes } = editNotes(waypost)
      await expect.poll(() => notes.error?.code).toBe('quota')
    }

    await edge.advance(POLL_MS)
    await expect
      .poll(() => webhook.notices)
      .toMatchObject([{ alert: 'quota', text: expect.stringContaining('ALLOWANCE_SCALE') }])
    expect(await readVerdict(edge.url)).toMatchObject(GREEN)
  },
)

it.each([
  ['rowsWritten', 'rows written'],
  ['objectRequests', 'requests'],
])(
  "names the plan when Cloudflare's limit of %s stops the metrics object too",
  async (limit, cause) => {
    await waitOutMidnight()
    const webhook = await startWebhook()
    await using edge = await startCloudEdge({ cloud, vars: { ALERT_URL: webhook.url } })
    expect(await readVerdict(edge.url)).toMatchObject(GREEN)

    await edge.setLimits({ [limit]: 0 })
    await edge.advance(MINUTE_MS)
    expect(await readVerdict(edge.url)).toMatchObject({
      ...RED,
      status: 'quota',
      reason: expect.stringContaining(cause),
    })
    await expect
      .poll(() => webhook.notices[0])
      .toMatchObject({ alert: 'quota', text: expect.stringContaining('Free plan') })

    await edge.setLimits({ [limit]: FREE_PLAN_DAILY })
    await edge.advance(2 * MINUTE_MS)
    expect(await readVerdict(edge.url)).toMatchObject(GREEN)
  },
)

it('takes under 5% of the Free plan to be polled every 30 seconds, and nothing while idle', async () => {
  await using edge = await startCloudEdge({ cloud })
  await fetch(`${edge.url}/health`)
  await edge.resetMeters()

  const polls = 20
  for (let poll = 0; poll < polls; poll++) {
    await edge.advance(POLL_MS)
    expect((await fetch(`${edge.url}/health`)).status).toBe(200)
  }

  const { workerRequests, objectRequests, rowsWritten, awakeMs } = await edge.meters()
  const timesPerDay = DAY_MS / (polls * POLL_MS)
  expect(Math.max(workerRequests, objectRequests, rowsWritten) * timesPerDay).toBeLessThan(
    0.05 * FREE_PLAN_DAILY,
  )
  expect(awakeMs * timesPerDay).toBeLessThan(HOUR_MS)

  await edge.resetMeters()
  await edge.advance(DAY_MS)
  expect(await edge.meters()).toMatchObject({ objectRequests: 0, rowsWritten: 0, awakeMs: 0 })
})
