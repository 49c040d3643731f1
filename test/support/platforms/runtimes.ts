// Runs a module in Node, Bun or Deno, and evaluates scripts in that process as a tab does in its
// page.

import { writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { homeIn, Program, type RuntimeName, requireProgram } from './programs.ts'
import { parseReport, reporting } from './tab.ts'

export interface RuntimeProcess extends AsyncDisposable {
  /** Evaluates an expression, and resolves to its awaited value. The value travels as JSON. */
  evaluate<Value = unknown>(expression: string): Promise<Value>
  /** Stops the process without warning. Returns a function that resumes it. */
  suspend(): () => void
}

const ARGUMENTS = { Node: [], Bun: ['--no-install'], Deno: ['run', '--allow-all', '--no-lock'] }

const launcherScript = (entry: string) => `import { createInterface } from 'node:readline'
import './${basename(entry)}'
createInterface({ input: process.stdin }).on('close', () => process.exit()).on('line', async (line) => {
  const [id, expression] = JSON.parse(line)
  console.log('result', id, await (0, eval)(expression))
})
`

/**
 * Starts a process that imports `entry`, which must be in a temporary folder. Persistent identities
 * are stored under `home`.
 *
 * @example
 * await using deno = await startRuntime('Deno', join(app, 'bot.js'), home)
 * console.log(await deno.evaluate('navigator.userAgent'))
 */
export async function startRuntime(
  name: RuntimeName,
  entry: string,
  home: string,
): Promise<RuntimeProcess> {
  const launcher = join(dirname(entry), `launch-${crypto.randomUUID()}.mjs`)
  writeFileSync(launcher, launcherScript(entry))

  const env = { ...homeIn(home), DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1', NO_COLOR: '1' }
  const program = new Program(
    await requireProgram(name),
    [...ARGUMENTS[name], launcher],
    env,
    dirname(entry),
  )

  const { stdin, stdout } = program.child
  const ended = program.ended.then((error) => JSON.stringify({ error }))
  const waiting = new Map<string, (report: string) => void>()

  // If the process has ended, `ended` reports why.
  stdin!.on('error', () => {})
  createInterface({ input: stdout! }).on('line', (line) => {
    const [, id = '', report = ''] = /^result (\S+) (.*)/s.exec(line) ?? []
    waiting.get(id)?.(report)
    waiting.delete(id)
  })

  return {
    async evaluate(expression) {
      const id = crypto.randomUUID()
      stdin!.write(`${JSON.stringify([id, reporting(expression)])}\n`)

      const reported = new Promise<string>((resolve) => waiting.set(id, resolve))
      return parseReport(name, await Promise.race([reported, ended]))
    },
    suspend: () => program.suspend(),
    [Symbol.asyncDispose]: () => program[Symbol.asyncDispose](),
  }
}
