// Bundles the script that each of the playground's devices runs.

import { type Plugin, rolldown } from 'rolldown'
import { root } from './paths.ts'

/**
 * The script is a single file, so that a device never has to download code from an edge that it
 * has been cut off from.
 */
export async function bundlePlaygroundDevice(plugins: readonly Plugin[] = []): Promise<Uint8Array> {
  await using bundle = await rolldown({
    cwd: root,
    input: 'dashboard/playground/device/main.ts',
    platform: 'browser',
    external: /^node:/,
    plugins: [...plugins],
  })

  const { output } = await bundle.generate({ format: 'es', minify: true, codeSplitting: false })
  return Buffer.from(output[0].code)
}
