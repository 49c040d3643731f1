// Tests Trystero's unmodified torrent strategy in two Chromium pages, against a real edge. The long
// run has eight pages.

import { it } from 'vitest'
import { pagesRun } from '../../../support/compat/pages.ts'
import { trystero } from './library.ts'

it('Trystero clients exchange data, even after a page and the edge are killed', async () => {
  await pagesRun(trystero, 2)
})
