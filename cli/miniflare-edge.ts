// Starts an edge in Miniflare, inside the simulated platform of workers/testing/platform.ts, and
// behind the gateway that assigns IP addresses to clients. `waypost/test` and `waypost dev --cloud`
// use it.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Controls } from '../protocol/testing/controls.ts'
import { CommandError } from './command-error.ts'
import { Gateway } from './gateway.ts'
import type { LaunchOptions } from './launch-options.ts'
import { toMiniflareOptions } from './miniflare-options.ts'
import { PlatformClient } from './platform-client.ts'
import { WAYPOST_FOLDER } from './tools.ts'

export interface MiniflareEdge {
  readonly gateway: Gateway
  readonly controls: Controls
  close(): Promise<void>
}

export async function startMiniflareEdge(options: LaunchOptions): Promise<MiniflareEdge> {
  const { Miniflare } = await importMiniflare()
  const miniflare = new Miniflare(toMiniflareOptions(options))

  try {
    const origin = await miniflare.unsafeGetDirectURL('edge')
    const platformClient = new PlatformClient(origin)
    const gateway = new Gateway({
      edgePort: Number(origin.port),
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
      await miniflare.dispose()
    }

    return { gateway, controls: platformClient.controls(), close }
  } catch (error) {
    await miniflare.dispose()
    throw error
  }
}

async function importMiniflare(): Promise<typeof import('miniflare')> {
  try {
    return await import('miniflare')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') {
      throw error
    }

    const manifest = readFileSync(join(WAYPOST_FOLDER, 'package.json'), 'utf8')
    const { peerDependencies } = JSON.parse(manifest)
    const command = `npm install --save-dev --save-exact miniflare@${peerDependencies.miniflare}`
    throw new CommandError(
      'This edge runs in `miniflare`, which is not installed.',
      `Run \`${command}\`.`,
    )
  }
}
