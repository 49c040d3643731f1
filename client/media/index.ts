// The feature that applications import from `waypost/calls`.

import type { Feature } from '../core/index.ts'
import type { CallStatus } from './call.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined before the first call. */
    readonly media?: readonly CallStatus[]
  }
}

/**
 * Adds audio and video to rooms: `room.addMedia()` and the `media` event. Files and streams yield
 * to a call.
 *
 * @example
 * const waypost = await connect('/edge', { features: [calls] })
 * const room = await waypost.join('standup')
 * room.addMedia(await navigator.mediaDevices.getUserMedia({ audio: true }))
 */
export const calls: Feature = { name: 'calls', load: () => import('./open.ts') }
