// Runs programs that use the client, each in its own process.

import { spawn } from 'node:child_process'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
const proxies: FlakyProxy[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(async () => {
  await Promise.all(proxies.map((proxy) => proxy.close()))
  await edge.stop()
})

/** Shorter than the client's timeouts, so that a timer that outlives its client is noticed. */
const EXIT_WITHIN_MS = 9_000

/** Half of the time for which `close()` may wait for a peer or the edge. */
const AT_ONCE_MS = 500

interface Run {
  readonly lines: string[]
  readonly ended: Promise<number | null>
  endInput(): void
}

/** Runs a module in a separate Node process, as users would. Its output is collected in `lines`. */
function program(source: string, url: string): Run {
  const head = `import { connectByRelay } from './test/support/clients/relay-client.ts'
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
      `const [alice, bob] = [await connectByRelay(url), await connectByRelay(url)]
      const [ours, theirs] = [await alice.room(room).ready, await bob.room(room).ready]
      await theirs.channel('chat').send('hello')
      say(await new Promise((resolve) => ours.channel('chat').on('message', resolve)))
      await alice.close()
      await bob.close()
      say('closed')`,
      edge.url,
    )

    expect([await ended, lines]).toEqual([0, ['hello', 'closed']])
  })

  it('exits even if a listener is still busy and a message is waiting for a peer that has left', async () => {
    const { lines, ended } = program(
      `const [alice, bob] = [await connectByRelay(url), await connectByRelay(url)]
      const [ours, theirs] = [await alice.room(room).ready, await bob.room(room).ready]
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
      `const waypost = await connectByRelay(url)
      await waypost.room(room).ready
      say('joined')
      await new Promise((resolve) => process.stdin.resume().on('end', resolve))
      const late = new Promise((resolve) => setTimeout(resolve, ${AT_ONCE_MS}, 'closed late'))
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
      const [alice, bob] = [await connectByRelay(url), await connectByRelay(url)]
      const ours = await alice.room(room).ready
      ours.on('join', () => { throw new Error('join') })
      ours.channel('chat').on('message', async () => { throw new Error('async message') })
      ours.channel('chat').on('message', () => { throw new Error('message') })
      ours.channel('chat').on('message', say)
      const last = Promise.withResolvers()
      const chat = (await bob.room(room).ready).channel('chat')
      await chat.send('heard all the same')
      ours.channel('chat').on('message', (text) => text === 'and again' && last.resolve())
      await chat.send('and again')
      await last.promise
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
