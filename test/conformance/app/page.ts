// The conformance peer in a browser, with the actions that only a page has.

import { createElement } from 'react'
import { createRoot } from 'react-dom/client'
import { openCall } from '../../../client/calls.ts'
import { actions, errors, expose, received, room } from './actions.ts'
import { connect } from './connect.ts'
import { Roster } from './roster.ts'

addEventListener('error', ({ message }) => errors.push(message))
addEventListener('unhandledrejection', ({ reason }) => errors.push(`unhandled: ${reason}`))
addEventListener('securitypolicyviolation', (event) =>
  errors.push(`${event.effectiveDirective}: ${event.blockedURI}`),
)

const container = document.body.appendChild(document.createElement('div'))
let isRestored = false
addEventListener('pageshow', ({ persisted }) => {
  isRestored = persisted
})

export const pageActions = {
  ...actions,
  /** True if this page has returned from the back/forward cache. */
  isRestored: () => isRestored,
  whyNotRestored: () =>
    JSON.stringify(performance.getEntriesByType('navigation')[0]?.toJSON().notRestoredReasons),
  hasWebrtc: () => typeof RTCPeerConnection === 'function',
  render: (edge: string, roomName: string) =>
    createRoot(container).render(createElement(Roster, { edge, roomName })),
  rendered: () => container.textContent,
  watchCalls() {
    openCall(room).on('stream', (srcObject) => {
      const video = Object.assign(document.createElement('video'), {
        srcObject,
        autoplay: true,
        muted: true,
      })

      video.addEventListener('loadeddata', () =>
        received.push(`video: ${video.videoWidth > 0 ? 'plays' : 'empty'}`),
      )
      container.append(video)
    })
  },
  async shareCamera() {
    openCall(room).share(
      await navigator.mediaDevices.getUserMedia({
        video: { width: 160, height: 120, frameRate: 5 },
      }),
    )
  },
}

expose(
  {
    connect,
    worker: () => new Worker(new URL('./tasks.js', import.meta.url), { type: 'module' }),
    registerServiceWorker: () => navigator.serviceWorker.register('/service-worker.js'),
  },
  pageActions,
)
