// Runs programs that use the client, each in its own process, and tests a room member that does not
// use our client.

import { spawn } from 'node:child_process'
import WebSocketOfParty from 'partysocket/ws'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  CLOSE_RECONNECTING,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import { root } from '../../../scripts/paths.ts'
import { newRoom, openClient } from '../../support/clients.ts'
import { FlakyProxy } from '../../support/flaky-proxy.ts'
import { LocalEdge } from '../../support/local-edge.ts'
import { createSubprotocols } from '../../support/passes.ts'
import { reportOf } from '../../support/report.ts'

let edge: LocalEdge
const proxies: FlakyProxy[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(async () => {
  await Promise.all(proxies.map((proxy) => proxy.close()))
  await edge.stop()
})

/** Shorter than the client's timeouts, so that a timer that outlives its client is noticed. */
const EXIT_WITHIN_MS = 9_000

interface Run {
  readonly lines: string[]
  readonly ended: Promise<number | null>
  endInput(): void
}

/** Runs a module in a separate Node process, as users would. Its output is collected in `lines`. */
function program(source: string, url: string): Run {
  const head = `import { connect } from './test/support/relay-client.ts'
    const [url, room] = process.argv.slice(1)
    const say = (text) => void console.log(text)
  `

  // Only the time after the program's last statement counts, since its startup can be slow.
  const tail = `
    setTimeout(() => {
      say('something keeps the process alive')
      process.exit(1)
    }, ${EXIT_WITHIN_MS}).unref()`

  const flags = ['--disable-warning=ExperimentalWarning', '--input-type=module', '-e']
  const child = spawn(process.execPath, [...flags, head + source + tail, url, newRoom()], {
    cwd: root,
    stdio: 'pipe',
  })
  const lines: string[] = []
  child.stdout.on('data', (chunk: Buffer) => lines.push(...chunk.toString().trim().split('\n')))

  // Node warns that parts of WebCrypto are experimental.
  child.stderr.on('data', (chunk: Buffer) => {
    if (!/Warning|trace-warnings/.test(chunk.toString())) {
      lines.push(chunk.toString().trim())
    }
  })

  return {
    lines,
    endInput: () => child.stdin.end(),
    ended: new Promise((resolve) => child.once('close', resolve)),
  }
}

describe('a process that uses the client', () => {
  it('exits after it has closed its clients', async () => {
    const { lines, ended } = program(
      `const [alice, bob] = [await connect(url), await connect(url)]
      const [ours, theirs] = [await alice.join(room), await bob.join(room)]
      ours.channel('chat').on('message', say)
      await theirs.channel('chat').send('hello')
      await alice.close()
      await bob.close()
      say('closed')`,
      edge.url,
    )

    expect([await ended, lines]).toEqual([0, ['hello', 'closed']])
  })

  it('exits even if a listener is still busy and a message is waiting for a peer that has left', async () => {
    const { lines, ended } = program(
      `const [alice, bob] = [await connect(url), await connect(url)]
      const [ours, theirs] = [await alice.join(room), await bob.join(room)]
      ours.channel('chat').on('message', () => new Promise((resolve) => setTimeout(resolve, 300)))
      await theirs.channel('chat').send('slow')
      theirs.close()
      await new Promise((resolve) => setTimeout(resolve, 200))
      ours.channel('chat').send('x', { to: bob.id }).catch((error) => say(error.code))
      await alice.close()
      await bob.close()`,
      edge.url,
    )

    expect(await ended).toBe(0)
    expect(['peer-unreachable', 'closed']).toContain(lines[0])
  })

  it('can close its client immediately and exit, even if the edge does not respond', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    proxies.push(proxy)
    const { lines, ended, endInput } = program(
      `const waypost = await connect(url)
      await waypost.join(room)
      say('joined')
      await new Promise((resolve) => process.stdin.resume().on('end', resolve))
      const late = new Promise((resolve) => setTimeout(resolve, 100, 'closed late'))
      say(await Promise.race([waypost.close().then(() => 'closed at once'), late]))`,
      proxy.url,
    )

    await expect.poll(() => lines.includes('joined')).toBe(true)
    proxy.goSilent()
    endInput()
    expect([await ended, lines]).toEqual([0, ['joined', 'closed at once']])
  })

  it('receives errors thrown by its listeners as uncaught exceptions, and the client keeps working', async () => {
    const { lines, ended } = program(
      `process.on('uncaughtException', (error) => say('uncaught ' + error.message))
      const [alice, bob] = [await connect(url), await connect(url)]
      const ours = await alice.join(room)
      ours.on('join', () => { throw new Error('join') })
      ours.channel('chat').on('message', async () => { throw new Error('async message') })
      ours.channel('chat').on('message', () => { throw new Error('message') })
      ours.channel('chat').on('message', say)
      const chat = (await bob.join(room)).channel('chat')
      await chat.send('heard all the same')
      await chat.send('and again')
      await alice.close()
      await bob.close()`,
      edge.url,
    )

    expect(await ended).toBe(0)
    expect(lines.filter((line) => line.startsWith('uncaught')).sort()).toEqual([
      'uncaught async message',
      'uncaught async message',
      'uncaught join',
      'uncaught message',
      'uncaught message',
    ])

    expect(lines).toContain('heard all the same')
    expect(lines).toContain('and again')
  })
})

describe('an unmodified partysocket', () => {
  it('can join a room as a visible member, exchange keep-alive pings, and reconnect as the same member', async () => {
    const name = newRoom()
    const waypost = await openClient(edge.url)
    const room = await waypost.join(name)
    const heard: unknown[] = []
    const seen: string[] = []
    room.channel('chat').on('message', (message) => heard.push(message))
    room.on('join', ({ id }) => seen.push(`join ${id}`))
    room.on('leave', ({ id }) => seen.push(`leave ${id}`))

    const peer = crypto.getRandomValues(new Uint8Array(32))
    const session = crypto.getRandomValues(new Uint8Array(16))
    const hello = {
      kind: 'join',
      version: WIRE_VERSION,
      peer,
      session,
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    } as const

    const url = `${edge.url.replace('http', 'ws')}/v1/rooms/${encodeURIComponent(name)}?network=default`
    const socket = new WebSocketOfParty(url, await createSubprotocols(hello), {
      minReconnectionDelay: 50,
    })
    socket.binaryType = 'arraybuffer'
    const kinds: string[] = []
    const texts: unknown[] = []
    socket.onmessage = ({ data }: MessageEvent<unknown>) => {
      if (!(data instanceof ArrayBuffer)) {
        texts.push(data)
      } else {
        for (const frame of splitFrames(new Uint8Array(data))) {
          kinds.push(decode(frame).kind)
        }
      }
    }

    try {
      await expect.poll(() => kinds.slice(0, 2)).toEqual(['welcome', 'roster'])
      const joined = `join ${peerIdText(peer)}`
      await expect.poll(() => seen).toEqual([joined])

      socket.send(KEEP_ALIVE_PING)
      await expect.poll(() => texts).toEqual([KEEP_ALIVE_PONG])

      // This message is not encrypted, so the client drops it.
      socket.send(encode({ kind: 'broadcast', address: 0, payload: utf8('hello') }))
      await expect.poll(() => reportOf(waypost).drops.malformed).toBe(1)
      expect(heard).toEqual([])

      // By default, partysocket closes with the code 1000, which would be a leave.
      socket.reconnect(CLOSE_RECONNECTING)
      await expect.poll(() => kinds.filter((kind) => kind === 'welcome').length).toBe(2)
      await expect.poll(() => room.peers[0]?.state).toBe('connected')
      expect(seen).toEqual([joined])
    } finally {
      socket.close()
    }

    await expect.poll(() => room.peers.length).toBe(0)
  })
})
