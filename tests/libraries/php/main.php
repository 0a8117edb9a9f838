<?php
/**
 * Runs features of PHP libraries against the server at ADDRESS, and prints a line of JSON for each.
 *
 * A line has the name of the feature and its error, which is null if the feature works. Arguments name the features to
 * run; without any, all run. WAY says how to connect: `node`, `proxy` or `cluster`.
 */

// The libraries are older than this PHP. Their deprecation warnings do not matter here.
error_reporting(E_ALL & ~E_DEPRECATED & ~E_USER_DEPRECATED);
set_error_handler(function (int $level, string $message, string $file, int $line): bool {
    if (error_reporting() & $level) {
        throw new ErrorException($message, 0, $level, $file, $line);
    }
    return true;
});

foreach (['features', 'caches', 'limiters', 'locks', 'queues', 'sessions', 'sockets'] as $part) {
    require __DIR__ . "/$part.php";
}

/** How long a feature may take. One that takes longer ends silently. */
const LIMIT_SECONDS = 45;

/** Describes an error, its causes, what the server said, and the line of the feature. */
function describe(Throwable $error, Server $server): string
{
    $frames = [['file' => $error->getFile(), 'line' => $error->getLine()], ...$error->getTrace()];
    $places = array_map(fn (array $frame) => basename($frame['file'] ?? '') . ':' . ($frame['line'] ?? 0), $frames);
    $place = current(preg_grep('/^(caches|limiters|locks|queues|sessions|sockets)\.php/', $places));
    $causes = [];
    for ($cause = $error; $cause; $cause = $cause->getPrevious()) {
        $causes[] = $cause::class . ': ' . $cause->getMessage();
    }
    foreach ($server->clients as $client) {
        $causes[] = 'the server said: ' . ($client->getLastError() ?? 'no error');
    }
    return "$place: " . implode('; because of ', $causes);
}

/** Runs a feature and reports how it ended. */
function run(string $name): void
{
    pcntl_alarm(LIMIT_SECONDS);
    $server = new Server($name);
    try {
        (Features::$all[$name])($server);
        $error = null;
    } catch (Throwable $thrown) {
        $error = describe($thrown, $server);
    }
    fwrite(STDOUT, json_encode([$name, $error], JSON_INVALID_UTF8_SUBSTITUTE | JSON_UNESCAPED_SLASHES) . "\n");
}

$names = array_slice($argv, 1) ?: array_keys(Features::$all);
atOnce(array_map(fn (string $name) => fn () => run($name), $names));
