// Tests `waypost/react` during server-side rendering.

import { createElement as h, type ReactNode, Suspense } from 'react'
import { renderToReadableStream, renderToString } from 'react-dom/server'
import { expect, it, onTestFinished, vi } from 'vitest'
import * as hooks from '../../../client/react.ts'

function Lobby() {
  const waypost = hooks.useWaypost()
  const room = hooks.useRoom('lobby', { presence: { name: 'Ada' }, timeoutMs: 1_000 })
  const notes = hooks.usePrivateDocument('notes', { suspend: false })
  hooks.useListener(waypost, 'status', () => {})

  const missing = [
    notes,
    hooks.useAgreement(waypost),
    hooks.useTopic('news'),
    hooks.useFeed(room, 'chat'),
    hooks.useDocuments()[0],
    hooks.useDevices()[0],
    hooks.useContent(notes, (doc) => doc.toJSON()),
  ]
  expect(new Set(missing)).toEqual(new Set([undefined]))

  return [
    waypost.state,
    room.state,
    hooks.usePresence(room)[0].name,
    hooks.usePeers(room).length,
    hooks.useTransfers(hooks.useChannel(room, 'files'))[0].length,
    hooks.useStatus(({ online }) => online),
  ].join()
}

function Board() {
  return hooks.useDocument(hooks.useRoom('board')).state
}

it.each(['/edge', 'http://127.0.0.1:1/edge'])(
  'a server renders the loading state for %s, and starts nothing',
  async (edge) => {
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())

    const auth = vi.fn()
    const props = { edge, auth, userId: 'ada', timeoutMs: 1_000 }
    const html = renderToString(h(hooks.WaypostProvider, props, h(Lobby)))
    expect(html).toBe('loading,loading,Ada,0,0,false')

    await vi.advanceTimersByTimeAsync(0)
    expect([vi.getTimerCount(), auth.mock.calls]).toEqual([0, []])
  },
)

it('a server shares nothing between two requests', () => {
  const Name = ({ name }: { name?: string }) =>
    `${hooks.useRoom('lobby', name ? { presence: { name } } : {}).presence.name}`
  const render = (page: ReactNode) => renderToString(h(hooks.WaypostProvider, { edge: '/' }, page))

  expect([render(h(Name, { name: 'Ada' })), render(h(Name))]).toEqual(['Ada', 'undefined'])
})

it('a server leaves a document to the browser, without waiting and without an error', async () => {
  const page = h(Suspense, { fallback: 'Loading' }, h(Board))
  const onError = vi.fn()
  const stream = await renderToReadableStream(h(hooks.WaypostProvider, { edge: '/' }, page), {
    onError,
  })

  expect(await new Response(stream).text()).toContain('Loading')
  expect(onError.mock.calls).toEqual([])
})

it('a hook without a provider says what is missing', () => {
  expect(() => renderToString(h(Board))).toThrow('useRoom: this hook needs a <WaypostProvider>')
})
