// Adds the mesh to the DHT: peers answer each other's requests. Its code loads when the application first uses the DHT.

import { openHolder } from '../../connections/index.ts'
import { hostOf, type Waypost } from '../../core/index.ts'
import { extendDht } from '../index.ts'
import type { MeshStatus } from './mesh.ts'

declare module '../../core/index.ts' {
  interface FeatureStatus {
    /** Undefined before the application used the DHT. */
    readonly mesh?: MeshStatus
  }
}

export function openMesh(waypost: Waypost): void {
  extendDht(waypost, {
    openSource: async () => {
      const { Mesh } = await import('./mesh.ts')
      const host = hostOf(waypost, 'mesh')
      host.requireRight('dht')
      const mesh = new Mesh(host, (listener) => openHolder(waypost, listener))
      mesh.begin().catch(host.reportFailure('joining the mesh'))
      return mesh
    },
  })
}
