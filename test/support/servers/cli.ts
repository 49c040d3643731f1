// Runs the `waypost` command from source in a child process.

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { root } from '../../../scripts/paths.ts'

export const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
export const CLI = join(root, 'cli', 'index.ts')

export function runCli(
  args: readonly string[],
  variables: object = {},
): Promise<{ code: number; output: string }> {
  const env = { ...process.env, ADMIN_TOKEN, ...variables }
  return new Promise((resolve) => {
    execFile(process.execPath, [CLI, ...args], { env }, (error, stdout, stderr) =>
      resolve({ code: Number(error?.code ?? 0), output: stdout + stderr }),
    )
  })
}
