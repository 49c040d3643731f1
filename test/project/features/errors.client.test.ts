// Provokes each common cause of failure through each feature, and checks that the error names that
// cause and keeps its advice in `hint`.

import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { Edge } from '../../../client/core/edge/edge.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { WaypostError } from '../../../client/index.ts'
import { openClient } from '../../support/clients/clients.ts'
import { CLOSED, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const limit = { timeoutMs: 2_000 }

async function expectCause(
  url: string,
  cause: RegExp,
  hint = /./,
  mailCause = cause,
): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-errors-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await using waypost = await openClient(url, { identity: 'ada', directory })
  const to = (await openClient(url)).id
  const calls = {
    room: () => waypost.room('lobby', limit).ready,
    topic: () => openTopic(waypost, 'news', limit).ready,
    document: async () =>
      (await openPrivateDocument(waypost, 'notes', limit).ready).members.invite('read', limit),
    mail: () => waypost.channel('mail').send('hello', { to, ...limit }),
    dht: async () => (await openDht(waypost).ready).put(new Uint8Array(10), limit),
  }

  await Promise.all(
    Object.entries(calls).map(async ([name, call]) => {
      let error!: WaypostError
      const attempt = async () => {
        error = (await call().catch((error: unknown) => error)) as WaypostError
        return `${name}: ${error.message}`
      }

      // On a slow machine, a call can time out before the edge has answered.
      await expect.poll(attempt, { timeout: 40_000 }).toMatch(name === 'mail' ? mailCause : cause)
      expect(error, name).toBeInstanceOf(WaypostError)
      expect(error.message, name).not.toMatch(/`|[A-Z]+_[A-Z]+|[Tt]ry again/)

      if (name !== 'mail') {
        expect(error.hint, name).toMatch(hint)
      }
    }),
  )
}

/**
 * Senders of mail need no pass, so they get as far as learning that the recipient does not exist.
 */
const NO_MAILBOX = /has no mailbox/
const slow = { timeout: 120_000 }

it('names an unreachable edge, and does not also log that', slow, async () => {
  using log = vi.spyOn(console, 'warn')
  await expectCause('http://127.0.0.1:9', /no answer from/)
  expect(log.mock.calls).toEqual([])
})

it('names a missing token', slow, async () => {
  await using edge = await startCloudEdge({ vars: CLOSED })
  await expectCause(edge.url, /needs a token/, /`token` option/)
})

it('names a refused origin', slow, async () => {
  await using edge = await startCloudEdge({ vars: { ORIGINS: 'https://app.example' } })
  const port = Number(new URL(edge.url).port)

  // Node sends no Origin header, so a proxy adds one to each request.
  const proxy = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    near.on('data', (bytes) =>
      far.write(
        bytes.toString('latin1').replace(' HTTP/1.1\r\n', '$&Origin: https://other.example\r\n'),
        'latin1',
      ),
    )

    far.pipe(near)
    near.on('error', () => {}).on('close', () => far.destroy())
    far.on('error', () => near.destroy())
  }).listen(0, '127.0.0.1')

  onTestFinished(() => void proxy.close())
  await once(proxy, 'listening')
  await expectCause(
    `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`,
    /this page's origin/,
    /ORIGINS/,
  )
})

it('names a full network', slow, async () => {
  const edge = await LocalEdge.start({ vars: { CONNECTIONS_MAX: 1, REPORT_EVERY_MS: 1_000 } })
  onTestFinished(() => edge.stop())
  await (await openClient(edge.url)).room('first').ready
  const isFull = async () => {
    await using visitor = await openClient(edge.url)
    return (await visitor.room('probe', { timeoutMs: 1_000 }).ready.catch(String))
      .toString()
      .includes('network is full')
  }

  await expect.poll(isFull, { timeout: 60_000 }).toBe(true)
  await expectCause(edge.url, /network is full/, /later/, NO_MAILBOX)
})

it('names an exhausted quota', slow, async () => {
  await using edge = await startCloudEdge()
  await edge.setLimits({ workerRequests: 0 })
  await expectCause(edge.url, /limit for Worker requests/, /raise the quota/)
})

it('names a failure of the cryptography on this device', slow, async () => {
  await using edge = await startCloudEdge()
  using _ = vi
    .spyOn(Edge.prototype, 'signRequest')
    .mockRejectedValue(new DOMException('signing failed', 'OperationError'))
  await expectCause(edge.url, /signing failed/, /on the device/, NO_MAILBOX)
})

it('logs the state of rooms and links with `debug`, but no secrets or contents', async () => {
  await using edge = await startCloudEdge({ vars: CLOSED })
  const lines: string[] = []
  const token = await createToken(TOKEN_SECRET, { userId: 'ada' })
  const debug = { log: (...parts: unknown[]) => lines.push(parts.join(' ')) }
  const ada = await openClient(edge.url, { token: () => token, debug })
  const bob = await openClient(edge.url, { token: () => token })
  const options = { password: 'secret password', presence: { name: 'secret presence' } }
  const [room] = [await ada.room('lobby', options).ready, await bob.room('lobby', options).ready]
  await expect.poll(() => room.peers).toHaveLength(1)
  await room.channel('chat').send('secret message')
  await expect.poll(() => lines.join('\n')).toContain("room 'lobby': online, peers: 1")
  await ada.close()
  expect(lines.join('\n')).toMatch(
    new RegExp(`online over websocket.*link to ${bob.id}.*client: closed`, 's'),
  )
  expect(lines.filter((line) => line.includes('secret') || line.includes(token))).toEqual([])
})
