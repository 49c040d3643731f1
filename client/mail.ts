// The entry point of `waypost/mail`.

export { disablePush, enablePush, type Mail, openMail } from './mail/index.ts'
