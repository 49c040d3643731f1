// Runs `npm run demo` once, without its pauses. The steps of the tour check their own results, and
// one of them kills the edge.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import type { ReadableStream } from 'node:stream/web'
import { expect, it, onTestFinished } from 'vitest'
import type { TourState } from '../../../../dashboard/tour/state.ts'
import { root } from '../../../../scripts/paths.ts'
import { freePort } from '../../../support/servers/local-edge.ts'

const TOUR_MS_MAX = 600_000
const options = { timeout: TOUR_MS_MAX + 60_000 }

it(
  'the demo passes every step, keeps its peers running, and stops cleanly on Ctrl-C',
  options,
  async () => {
    const port = await freePort()
    const temporary = mkdtempSync(join(tmpdir(), 'waypost-demo-test-'))
    const demo = spawn(
      process.execPath,
      ['scripts/demo.ts', '--port', `${port}`, '--no-open', '--no-pauses'],
      {
        cwd: root,
        env: { ...process.env, TMPDIR: temporary },
      },
    )

    const exited = once(demo, 'exit')
    onTestFinished(async () => {
      demo.kill()
      await exited
      rmSync(temporary, { recursive: true, force: true })
    })

    let output = ''
    for (const stream of [demo.stdout, demo.stderr]) {
      stream.on('data', (chunk) => (output += chunk))
    }

    const hasEnded = () =>
      output.includes('Stop with Ctrl-C') || demo.exitCode !== null || demo.signalCode !== null
    await expect.poll(hasEnded, { timeout: TOUR_MS_MAX }).toBe(true)
    expect(/All \d+ steps passed/.test(output), output).toBe(true)
    expect(output).not.toMatch(/Error: the edge blocks this peer/)

    const get = (path: string) => fetch(`http://localhost:${port}${path}`)
    expect(await (await get('/')).text()).toContain('<title>Waypost')
    await expect
      .poll(async () => (await get('/network/health')).json(), { timeout: 60_000 })
      .toMatchObject({ meshes: { members: 24 } })

    const events = Readable.fromWeb((await get('/tour')).body as ReadableStream)
    const [line] = await once(createInterface(events), 'line')
    events.destroy()
    const { steps, peers } = JSON.parse(line.replace('data: ', '')) as TourState
    expect(new Set(steps.map(({ state }) => state))).toEqual(new Set(['passed']))
    expect(peers).toContainEqual({ id: expect.any(String), name: 'phone-16', tier: 'phone' })
    expect(steps.at(-1)?.route?.join()).toMatch(/^Ada,entry-\d,middle-\d,delivery-\d,Bob$/)

    demo.kill('SIGINT')
    expect(await exited, output).toEqual([0, null])
    await expect(get('/health')).rejects.toThrow()
    expect(readdirSync(temporary).filter((name) => name.startsWith('waypost'))).toEqual([])
  },
)
