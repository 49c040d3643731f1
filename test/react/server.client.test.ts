// Tests the hooks of `waypost/react` during server-side rendering.

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createElement } from 'react'
import { renderToString } from 'react-dom/server'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Waypost } from '../../client/index.ts'
import { useAgreement } from '../../client/react/experimental.ts'
import * as hooks from '../../client/react.ts'
import { createIdentitySecret } from '../../client/server/index.ts'
import { connect } from '../support/connect.ts'

function App({
  waypost,
  edge,
  options,
}: {
  waypost: Promise<Waypost>
  edge: string
  options: object
}) {
  const [room, roomStatus] = hooks.useRoom(waypost, 'lobby')
  const [notes, notesStatus] = hooks.useDocument(waypost, 'notes')
  const [agreement, agreementStatus] = useAgreement(waypost)
  const [mail] = hooks.useChannel(waypost, 'mail')
  hooks.useListener(waypost, 'status', () => {})
  const statuses = [
    hooks.useWaypost(edge, options)[1],
    hooks.useTopic(waypost, 'news')[1],
    hooks.useGame(room, { initial: () => ({}), moves: {} })[1],
    roomStatus,
    notesStatus,
    agreementStatus,
  ]

  const values = [
    hooks.usePresence(room)[0],
    hooks.usePeers(room),
    hooks.useTransfers(mail)[0],
    hooks.useStatus(waypost)[0],
    hooks.useDocuments(waypost)[0],
    hooks.useDevices(waypost)[0],
    hooks.useContent(notes, (doc) => doc.toJSON()),
    hooks.useValue(agreement, 'decision', (agreement) => agreement.get('owner')),
  ]

  return `${[...new Set(statuses.map(({ state }) => state))]} ${JSON.stringify(values)}`
}

function newUser() {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-ssr-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const secret = vi.fn(() =>
    createIdentitySecret('a secret of at least 32 characters', {
      network: 'default',
      userId: 'ada',
    }),
  )

  return { directory, secret, options: { identity: { name: 'ada', directory, secret } } }
}

it.each(['/edge', 'http://127.0.0.1:1/edge'])(
  'a server renders the connecting state for %s, and neither connects nor writes keys',
  async (edge) => {
    const { directory, secret, options } = newUser()
    const token = vi.fn(() => 'token')
    const waypost = connect(edge, { ...options, token })
    const html = renderToString(
      createElement(App, { waypost, edge, options: { ...options, token } }),
    )
    expect(html).toBe('connecting [{},[],[],null,null,null,null,null]')

    // A program that awaits `connect()` does write its keys. It started later, so an eager first
    // call would have written them by now.
    const program = newUser()
    await (await connect('http://127.0.0.1:1/edge', program.options)).close()
    expect(readdirSync(program.directory)).not.toEqual([])
    expect([readdirSync(directory), secret.mock.calls, token.mock.calls]).toEqual([[], [], []])
  },
)

it('outside a browser, connect() behaves as a promise once it is used', async () => {
  const connecting = connect('http://127.0.0.1:1/edge')
  expect(connecting).toBeInstanceOf(Promise)
  const [one, other] = await Promise.all([connecting, connecting.finally(() => {})])
  expect(one).toBe(other)
  await one.close()
  expect(await connect('/edge').catch((error) => error)).toBeInstanceOf(TypeError)
})
