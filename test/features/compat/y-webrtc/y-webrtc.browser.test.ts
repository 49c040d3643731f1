// Tests the unmodified y-webrtc client in two Chromium pages, against a real edge. The long run has
// eight pages.

import { it } from 'vitest'
import { pagesRun } from '../../../support/compat/pages.ts'
import { app } from './library.ts'

it('y-webrtc clients sync two rooms over one socket, even after a page and the edge are killed', async () => {
  await pagesRun(app, 2)
})
