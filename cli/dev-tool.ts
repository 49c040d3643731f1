// Runs Vite's or wrangler's development server as a child process of `npx waypost dev`.

import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { stripVTControlCharacters } from 'node:util'
import { say } from './output.ts'
import type { Project } from './project.ts'

/**
 * Runs the `dev` command of a tool, and prints its output except for the lines that match `hidden`.
 */
export function startTool(
  project: Project,
  tool: 'vite' | 'wrangler',
  options: readonly string[],
  hidden?: RegExp,
) {
  const script = join(project.findToolPackage(tool), 'bin', `${tool}.js`)
  const child = spawn(process.execPath, [script, 'dev', ...options], {
    cwd: project.folder,
    stdio: ['inherit', hidden ? 'pipe' : 'inherit', 'pipe'],
  })

  // When wrangler 4.173 is told to stop, it exits without stopping its esbuild, which soon dies
  // with a dump of its goroutines. That process inherits stderr, so we give the tool a pipe that
  // closes when we exit, instead of our terminal.
  child.stderr?.pipe(process.stderr)

  if (child.stdout !== null) {
    createInterface(child.stdout).on('line', (line) => {
      if (!hidden?.test(stripVTControlCharacters(line))) {
        say(line)
      }
    })
  }

  const ended = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  const stop = () => {
    child.kill()
    return ended
  }
  process.once('exit', stop)

  return { ended, stop }
}
