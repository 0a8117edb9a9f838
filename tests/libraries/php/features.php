<?php
/**
 * What every feature needs: its registration, the server that it uses, checks, and processes that run side by side.
 *
 * A feature is a function that uses a library as an application would, and throws if a value is wrong. `main.php` runs
 * all of them at the same time, so each uses keys of its own.
 */

/** How long a condition may take to become true. It only ends features that hang. */
const DEADLINE_SECONDS = 20;

/** The server under test, as one feature sees it. */
final class Server
{
    public readonly string $host;
    public readonly int $port;
    /** Libraries use their cluster clients only in a cluster. */
    public readonly bool $isCluster;
    /** The prefix of the feature's keys. It differs from run to run. */
    public readonly string $prefix;
    /** All clients of the extension. If the server answers with an error, they store it instead of throwing. */
    public array $clients = [];

    public function __construct(string $feature)
    {
        [$this->host, $port] = explode(':', getenv('ADDRESS'));
        $this->port = (int) $port;
        $this->isCluster = getenv('WAY') === 'cluster';
        $this->prefix = strtr(getenv('WAY') . '-' . posix_getppid() . '-' . $feature, ' ', '-') . ':';
    }

    /** Returns a new client of the extension. */
    public function client(): Redis|RedisCluster
    {
        if ($this->isCluster) {
            return $this->clients[] = new RedisCluster(null, ["$this->host:$this->port"]);
        }
        $client = $this->clients[] = new Redis();
        $client->connect($this->host, $this->port);
        return $client;
    }
}

/** The features by their names in the table of `libraries.rs`. */
final class Features
{
    /** @var array<string, callable(Server): void> */
    public static array $all = [];
}

/** Registers a function as a feature. */
function feature(string $name, callable $run): void
{
    Features::$all[$name] = $run;
}

/** Checks a value. */
function same(mixed $actual, mixed $expected): void
{
    if ($actual !== $expected) {
        throw new UnexpectedValueException(json_encode($actual) . ' is not ' . json_encode($expected));
    }
}

/** Waits until a condition is true. */
function until(string $what, callable $condition): void
{
    $end = microtime(true) + DEADLINE_SECONDS;
    while (!$condition()) {
        if (microtime(true) > $end) {
            throw new RuntimeException("gave up waiting until $what");
        }
        usleep(20_000);
    }
}

/** Runs functions at the same time, each in a process of its own, and waits for them. They report errors themselves. */
function atOnce(array $functions): void
{
    $processes = [];
    foreach ($functions as $function) {
        $process = pcntl_fork();
        if ($process === 0) {
            $function();
            exit(0);
        }
        $processes[] = $process;
    }
    array_map(fn (int $process) => pcntl_waitpid($process, $status), $processes);
}
