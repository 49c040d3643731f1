CREATE TABLE `offenders` (
	`id` text PRIMARY KEY NOT NULL,
	`offender` text NOT NULL
) WITHOUT ROWID;
--> statement-breakpoint
CREATE TABLE `published` (
	`one` integer PRIMARY KEY NOT NULL,
	`list` text NOT NULL
);
