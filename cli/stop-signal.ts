// Tells a long-running command when to shut down.

export const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

interface StopOptions {
  /** Without this, a second signal of the same kind ends the process at once. */
  readonly ignoresRepeats?: boolean
}

/** Resolves when the process is told to stop, or when npm, having started it, exits. */
export function stopSignal({ ignoresRepeats }: StopOptions = {}): Promise<void> {
  return new Promise((resolve) => {
    const stopWatchingParent = onNpmExit(resolve)

    // Ctrl-C often ends the parent too, which is then not the reason for stopping.
    const onSignal = () => {
      stopWatchingParent()
      resolve()
    }

    for (const signal of STOP_SIGNALS) {
      if (ignoresRepeats) {
        process.on(signal, onSignal)
      } else {
        process.once(signal, onSignal)
      }
    }
  })
}

const PARENT_CHECK_MS = 250

/**
 * npm does not forward SIGTERM to the command that it runs, so a long-running command also has to
 * watch its parent process. Without npm, it outlives its parent like any server, for example under
 * `nohup`. The listener must stop the command. Returns a function that ends the watch.
 */
export function onNpmExit(listener: () => void): () => void {
  const isRunByNpm = process.env.npm_command !== undefined
  if (!isRunByNpm) {
    return () => {}
  }

  const parent = process.ppid
  const timer = setInterval(() => {
    if (process.ppid === parent) {
      return
    }

    clearInterval(timer)
    console.error('Stopping, because the process that started this command has ended.')
    listener()
  }, PARENT_CHECK_MS)

  timer.unref()
  return () => clearInterval(timer)
}
