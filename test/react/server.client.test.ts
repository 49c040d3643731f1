// Tests the hooks of `waypost/react` during server-side rendering.

import { createElement } from 'react'
import { renderToString } from 'react-dom/server'
import { expect, it } from 'vitest'
import { connect } from '../../client/index.ts'
import { usePeers, usePresence, useRoom } from '../../client/react/index.ts'

it('a server-rendered component shows the joining state, and does not connect', () => {
  const waypost = connect('/edge')
  function App() {
    const room = useRoom(waypost, 'lobby')
    const [presence] = usePresence(room)
    const peers = usePeers(room)
    return room === undefined ? `joining ${peers.length} ${JSON.stringify(presence)}` : 'joined'
  }
  expect(renderToString(createElement(App))).toBe('joining 0 {}')
})
