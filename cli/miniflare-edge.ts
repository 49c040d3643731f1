// Starts an edge in Miniflare, inside the simulated platform of workers/testing/platform.ts, and
// behind the gateway that assigns IP addresses to clients. `waypost/test` and `waypost dev --cloud`
// use it.

import { CONTROL_PATH, type Controls } from '../protocol/testing/controls.ts'
import { mainModule, packagedBuild } from './edge-build.ts'
import { Gateway } from './gateway.ts'
import type { LaunchOptions } from './launch-options.ts'
import { type HostOptions, type MiniflareSetup, startMiniflare } from './miniflare.ts'
import { PlatformClient } from './platform-client.ts'

export interface MiniflareEdge {
  readonly gateway: Gateway
  readonly controls: Controls
  close(): Promise<void>
}

export async function startMiniflareEdge(
  options: LaunchOptions,
  host: HostOptions = {},
): Promise<MiniflareEdge> {
  const worker = await startMiniflare({ ...host, ...simulatedWorker(options) })

  try {
    const platformClient = new PlatformClient(new URL(`http://127.0.0.1:${worker.port}`))
    const gateway = new Gateway({
      edgePort: worker.port,
      assignsAddresses: Boolean(options.cloud),
      onPing: (socketId, text) => platformClient.countPing(socketId, text),
    })

    await gateway.listen(options.port ?? 0)

    // This drives the platform's periodic work until we close, and reports its own failures.
    void platformClient.keepTicking()

    const close = async () => {
      if (platformClient.isClosed) {
        return
      }

      platformClient.close()
      gateway.close()
      await worker.stop()
    }

    return { gateway, controls: platformClient.controls(), close }
  } catch (error) {
    await worker.stop()
    throw error
  }
}

function simulatedWorker(options: LaunchOptions): MiniflareSetup {
  const { build = packagedBuild(), cloud, vars, stateFolder, onLog, onTail } = options
  const { config, assetsFolder } = build

  const tailOthers = (event: Readonly<Record<string, unknown>>) => {
    const isOurOwnRequest = JSON.stringify(event).includes(CONTROL_PATH)
    if (!isOurOwnRequest) {
      onTail?.(event)
    }
  }

  return {
    config: {
      ...config,
      name: 'edge',
      compatibility_flags: [...config.compatibility_flags, 'unsafe_module'],
      vars: { ...config.vars, ...vars },
    },
    modules: { 'worker.js': mainModule(build, cloud), 'platform.js': build.platformSource },
    stateFolder,
    assetsFolder,
    onLog,
    onTail: onTail && tailOthers,
  }
}
