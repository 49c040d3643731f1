// The parts of channels that a page downloads only when it needs them.

import { lazy } from '../../../protocol/core/base/promises.ts'
import { type LoadOptions, loadCode } from '../base/lazy-code.ts'

/** All calls wait for the same promise, so that messages stay in order while the code loads. */
export const loadCompression = lazy(() => loadCode(() => import('./compression.ts')))

/** Loads the code for byte streams and files. */
export const loadStreams = (options?: LoadOptions) =>
  loadCode(() => import('./streaming.ts'), options)
