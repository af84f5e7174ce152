use super::*;
use bytes::Bytes;
use kv_redis::{Protocol, Reply};

/// Answers a command with its words.
struct Echo;

impl Host for Echo {
    fn call(&mut self, request: &[Bytes], _: Protocol) -> Result<Reply, String> {
        match &request[0][..] {
            b"stop" => Err("stopped by the host".into()),
            b"fail" => Ok(Reply::Error("WRONGTYPE no".into())),
            _ => Ok(Reply::Array(
                request.iter().cloned().map(Reply::Bulk).collect(),
            )),
        }
    }

    fn permits(&self, _: &[Bytes]) -> Reply {
        Reply::Integer(1)
    }
}

fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(all) => all.iter().map(shown).collect::<Vec<_>>().join(" "),
        Reply::Error(text) => format!("-{text}"),
        other => format!("{other:?}"),
    }
}

fn call(code: Code, function: Option<&str>) -> Result<String, String> {
    let (keys, args) = (vec!["k".into()], vec!["a".into()]);
    let invocation = Invocation {
        code: code.into(),
        function: function.map(Into::into),
        keys,
        args,
        seed: 1,
    };
    run(&invocation, &mut Echo, &Limits::default()).map(|reply| shown(&reply))
}

fn eval(source: &str) -> Result<String, String> {
    call(Code::script(source.as_bytes()).unwrap(), None)
}

#[test]
fn values_are_converted_as_in_redis() {
    for (expression, expected) in [
        (
            "{KEYS[1], ARGV[1], 3.9, true, false, nil, 1}",
            "k a 3 1 Null",
        ),
        ("redis.call('x', 0.1, 2^53)", "x 0.1 9007199254740992"),
        ("loadstring('return KEYS[1]')()", "k"),
        ("redis.pcall('fail').err", "WRONGTYPE no"),
        ("{pcall(redis.call, 'fail')}", "Null WRONGTYPE no"),
        ("#redis.call(string.rep('x', 7900):byte(1, -1))", "7900"),
        (
            "cjson.encode({1, 'a/', {}, {k = 0.1}})",
            r#"[1,"a\/",{},{"k":0.1}]"#,
        ),
        ("cjson.decode(cjson.encode('\\255\\0')) == '\\255\\0'", "1"),
        (
            r#"cjson.decode([[ {"a": [1, "\ud83d\ude00"]} ]]).a"#,
            "1 \u{1f600}",
        ),
        ("cjson.decode('[null]')[1] == cjson.null", "1"),
        (
            "{cmsgpack.pack({-200, 'a'}):byte(1, -1)}",
            "146 209 255 56 161 97",
        ),
        (
            "cmsgpack.unpack(cmsgpack.pack({k = {-200, 2^40}})).k",
            "-200 1099511627776",
        ),
        (
            "{struct.unpack('>hBc0s', struct.pack('>hBc0s', -2, 2, 'ab', 'c'))}",
            "-2 ab c 8",
        ),
        ("{bit.tohex(bit.bnot(0), -2), bit.rshift(-1, 28)}", "FF 15"),
    ] {
        assert_eq!(
            eval(&format!("return {expression}")).as_deref(),
            Ok(expected)
        );
    }
    let failed = eval("\nredis.call('fail')").unwrap();
    assert!(
        failed.starts_with("-WRONGTYPE no script: ") && failed.ends_with("@user_script:2."),
        "{failed}"
    );
}

#[test]
fn booleans_stay_booleans_in_resp3() {
    let both = "return {true, false}";
    let chosen = eval(&format!("redis.setresp(3) {both}"));
    assert_eq!(chosen.as_deref(), Ok("Boolean(true) Boolean(false)"));
    assert_eq!(eval(both).as_deref(), Ok("1 Null"));
}

#[test]
fn scripts_that_are_written_for_valkey_run() {
    let source =
        "return {server.call('ping'), server == redis, os.clock() >= 0, server.SERVER_NAME}";
    assert_eq!(eval(source).as_deref(), Ok("ping 1 1 holdfast"));
}

#[test]
fn a_script_reaches_nothing_and_leaves_nothing() {
    for source in [
        "os.getenv('HOME')",
        "assert(os.execute or os.remove or os.exit)",
        "return io",
        "return dofile",
        "loadstring('return getfenv')()",
        "loadstring(string.dump(function() end))()",
        "rawset(getmetatable(_G), 'x', 1)",
        "return debug",
        "return getfenv",
        "return newproxy",
        "x = 1",
        "rawset(_G, 'x', 1)",
        "redis.call = nil",
        "table.insert(math, 1)",
        "setmetatable(_G, {})",
        "getmetatable('').__index.len = nil",
        "\x1bLuaQ",
        "string.find(string.rep('a', 1e6), string.rep('a?', 1e6))",
        "unpack({}, -2^31, 2^31 - 1)",
        "cjson.decode(string.rep('[', 1e6))",
        "cmsgpack.unpack(string.rep('\\145', 1e6))",
        "local function f() return 1 + f() end f()",
    ] {
        let reply = eval(source);
        assert!(
            reply.as_ref().is_ok_and(|text| text.starts_with("-ERR")),
            "{source}: {reply:?}"
        );
    }
    assert_eq!(
        eval("return math.random(1e9)"),
        eval("return math.random(1e9)")
    );
}

#[test]
fn a_seed_gives_the_numbers_that_it_gives_in_redis() {
    for (seed, numbers) in [
        ("7", "266445"),
        ("-3.7", "558422"),
        ("'1700000000123'", "779959"),
    ] {
        let source = format!("math.randomseed({seed}) return math.random(1000000)");
        assert_eq!(eval(&source).as_deref(), Ok(numbers));
    }
    let second = "math.randomseed(7) math.random() return math.random(5, 900)";
    assert_eq!(eval(second).as_deref(), Ok("616"));
}

#[test]
fn no_script_catches_its_limit() {
    let endless = "function() while true do end end";
    for (source, reason) in [
        (
            &*format!("while true do pcall(xpcall, {endless}, {endless}) end"),
            "instructions",
        ),
        (
            "pcall(function() local s = 'x' while true do s = s .. s end end)",
            "64 MiB",
        ),
        (
            "local t = {string.rep('x', 1e6)} for i = 1, 40 do t = {t, t} end return t",
            "64 MiB",
        ),
        (
            "pcall(string.gsub, ('a'):rep(99), ('.-'):rep(20) .. 'b', '')",
            "instructions",
        ),
        ("pcall(redis.pcall, 'stop') return 1", "by the host"),
    ] {
        let stopped = eval(source);
        assert!(
            stopped.as_ref().is_err_and(|why| why.contains(reason)),
            "{source}: {stopped:?}"
        );
        assert_eq!(eval("return 1").as_deref(), Ok("1"));
    }
}

#[test]
fn a_function_begins_with_a_new_library() {
    let source = b"#!lua name=lib\nlocal n = 0
        redis.register_function('Next', function(keys) n = n + 1 return {keys[1], n} end)";
    let library = || Code::library(source).unwrap();
    assert_eq!(
        functions(&library(), &Limits::default()).unwrap()[0].name,
        "Next"
    );
    for _ in 0..2 {
        assert_eq!(call(library(), Some("next")).as_deref(), Ok("k 1"));
    }
    assert!(
        functions(
            &Code::library(b"#!lua name=lib\nredis.call('x')").unwrap(),
            &Limits::default()
        )
        .is_err()
    );
}

fn library(body: &str) -> Code {
    Code::library(format!("#!lua name=lib\n{body}").as_bytes()).unwrap()
}

#[test]
fn a_new_library_is_checked_as_in_redis() {
    let refusal = |body: &str| {
        let loaded = new_functions(&library(body), &Limits::default());
        shown(&loaded.expect_err(body))
    };
    for (body, error) in [
        ("math.random()", "nonexistent global variable 'math'"),
        ("getmetatable(_G)", "global variable 'getmetatable'"),
        ("redis.call('ping')", "global variable 'call'"),
        ("server.setresp(3)", "global variable 'setresp'"),
        ("redis.log = 1", "Attempt to modify a readonly table"),
        ("a = 1", "Attempt to modify a readonly table"),
    ] {
        assert!(refusal(body).contains(error), "{}", refusal(body));
    }
    for (arguments, error) in [
        ("()", "wrong number of arguments to redis.register_function"),
        ("('f', f, 1)", "wrong number of arguments"),
        ("('f')", "only applicable to Lua table"),
        ("(f, f)", "first argument"),
        ("('f', 'f')", "second argument"),
        ("{callback = f}", "must get a function name"),
        ("{function_name = 'f'}", "must get a callback"),
        ("{function_name = f}", "function_name argument given"),
        ("{flags = 'no-writes'}", "must be a table"),
        ("{flag = {'no-writes'}}", "unknown argument"),
        ("{[f] = 1}", "is not a string"),
    ] {
        let text = refusal(&format!(
            "local function f() end redis.register_function{arguments}"
        ));
        assert!(text.contains(error), "{arguments}: {text}");
    }
    for (source, error) in [
        ("#!lua name=lib", "-ERR Invalid library metadata"),
        ("#! name=lib\n", "-ERR Engine '' not found"),
    ] {
        assert_eq!(shown(&Code::library(source.as_bytes()).unwrap_err()), error);
    }
}

#[test]
fn the_functions_of_a_new_library_have_all_globals() {
    let body = "redis.log(redis.LOG_DEBUG, redis.REDIS_VERSION)
        server.register_function{
            function_name = 'f', description = 'd', flags = {'no-writes'},
            callback = function() return redis.call('x', math.abs(-1)) end}";
    let loaded = new_functions(&library(body), &Limits::default()).unwrap();
    assert_eq!(loaded[0].flags, ["no-writes"]);
    assert_eq!(call(library(body), Some("f")).as_deref(), Ok("x 1"));
}

#[test]
fn a_stored_library_runs_although_it_could_not_be_loaded_again() {
    let body = "local abs = math.abs
        redis.register_function('f', function() return abs(-7) end, 'a description')";
    assert!(new_functions(&library(body), &Limits::default()).is_err());
    assert_eq!(call(library(body), Some("f")).as_deref(), Ok("7"));
    assert!(new_functions(&library(body), &Limits::default()).is_err());
    assert!(functions(&library(body), &Limits::default()).is_ok());
}

#[test]
fn the_functions_of_redis_check_their_arguments() {
    for (source, reply) in [
        ("redis.log('text')", "-ERR redis.log() requires two"),
        ("redis.log('a', 'b')", "-ERR First argument must be"),
        ("redis.log(4, 'b')", "-ERR Invalid log level."),
        ("redis.log(redis.LOG_WARNING, 'a', 1) return 1", "1"),
        ("redis.setresp()", "-ERR redis.setresp() requires one"),
        ("redis.setresp('3') return true", "Boolean(true)"),
        ("redis.set_repl()", "-ERR redis.set_repl() requires one"),
        ("redis.set_repl(redis.REPL_ALL) return 1", "1"),
        ("return redis.status_reply('a', 'b')", "-ERR wrong number"),
        ("return redis.error_reply('a', 'b')", "-ERR wrong number"),
        ("error()", "-ERR nil script"),
        ("error(true)", "-ERR true script"),
        ("error({})", "-ERR unknown error script"),
    ] {
        let found = eval(source).unwrap();
        assert!(found.starts_with(reply), "{source}: {found}");
    }
}

#[test]
fn patterns_match_as_in_lua() {
    const SOURCE: &str = r#"
        local items = {'a', 'b', '.', '%d', '%A', '%s', '[ab]', '[^a-b]', '[%d-]', '[]]', '*', '+',
            '-', '?', '((a)b?)', ')', '(.)', '(a*)', '()', '%1', '%b()', '%f[%w]', '^', '$', '%.', '['}
        local seed, lines = 1, {}
        local function draw(n) seed = seed * 16807 % 2147483647 return seed % n + 1 end
        local function some(of, most)
            local text = ''
            for _ = 2, draw(most) do text = text .. of[draw(#of)] end
            return text
        end
        local function all(text, pattern)
            local found = ''
            for a, b in text:gmatch(pattern) do found = found .. a .. ',' .. (b or '') .. ';' end
            return found
        end
        for _ = 1, 1500 do
            local text = some({'a', 'a', 'b', '1', ' ', '(', ')', '^'}, 9)
            local pattern = '.-' .. some(items, 6)
            if draw(4) > 1 and pattern:find('[(%%]') then pattern = pattern:sub(3) end
            local with = ({'x', '<%0%1%%>', {a = 1}, string.upper})[draw(4)]
            for _, got in ipairs {
                {pcall(string.find, text, pattern, draw(9) - 4)}, {pcall(all, text, pattern)},
                {pcall(string.match, text, pattern)}, {pcall(string.gsub, text, pattern, with, 5)},
            } do
                lines[#lines + 1] = text .. '~' .. pattern .. '~' ..
                    (got[1] and table.concat(got, '|', 2) or 'error')
            end
        end
        return table.concat(lines, '\n')"#;
    let theirs: String = mlua::Lua::new().load(SOURCE).eval().unwrap();
    let ours = eval(SOURCE).unwrap();
    ours.lines()
        .zip(theirs.lines())
        .for_each(|(ours, theirs)| assert_eq!(ours, theirs));
    assert_eq!(ours.lines().count(), 6000);
}

/// Each of these would run for a minute or more without one instruction of its own.
#[test]
fn no_function_of_a_library_outlasts_the_limits() {
    let sparse = "local t = {} for i = 29, 0, -1 do t[2 ^ i] = 1 end t[3] = 1 ";
    for source in [
        "table.insert({}, -2147483647, 1)".to_owned(),
        "table.insert({}, 2 ^ 31 + 1, 1)".to_owned(),
        format!("{sparse} assert(#t > 1e8) table.insert(t, 1, 1)"),
        format!("{sparse} assert(#t > 1e8) table.remove(t, 1)"),
        format!("{sparse} assert(#t > 1e8) table.remove(t, 1 - 2 ^ 32)"),
        "local t = {} for i = 1, 16383 do t['k' .. i] = 1 end table.insert(t, -1e6, 1)".to_owned(),
    ] {
        let stopped = eval(&source);
        assert!(
            stopped.as_ref().is_err_and(|why| why.contains("limit")),
            "{source}: {stopped:?}"
        );
    }
}

/// Kills its script at the first command.
struct Killer(Limits);

impl Host for Killer {
    fn call(&mut self, _: &[Bytes], _: Protocol) -> Result<Reply, String> {
        self.0
            .killed
            .store(true, std::sync::atomic::Ordering::Relaxed);
        Ok(Reply::Null)
    }

    fn permits(&self, _: &[Bytes]) -> Reply {
        Reply::Null
    }
}

/// The argument of the last call kills the script, and none of its own instructions follow that.
#[test]
fn functions_of_libraries_look_at_the_limits_while_they_work() {
    let list = "local t = {} for i = 1, 999 do t[i] = -i end ";
    for call in [
        "table.sort(t, kill())",
        "table.sort(t, rawequal, kill())",
        "table.foreach(t, getmetatable, kill())",
        "table.foreachi(t, getmetatable, kill())",
    ] {
        let source = format!("{list} local function kill() redis.call('x') end return {call}");
        // So little memory that the limits are looked at rarely.
        let limits = Limits::new(512 << 10, Default::default());
        let invocation = Invocation {
            code: Code::script(source.as_bytes()).unwrap().into(),
            function: None,
            keys: Vec::new(),
            args: Vec::new(),
            seed: 1,
        };
        let stopped = run(&invocation, &mut Killer(limits.clone()), &limits);
        assert!(
            stopped.as_ref().is_err_and(|why| why.contains("killed")),
            "{call}: {stopped:?}"
        );
    }
    let limits = Limits::new(512 << 10, std::sync::Arc::new(true.into()));
    assert!(check(&Code::script(b"return 1").unwrap(), &limits).is_err());
}

#[test]
fn the_functions_of_tables_do_what_those_of_lua_do() {
    let source = "local t, seen = {3, 1, 2}, {}
        table.sort(t) table.insert(t, 4) table.insert(t, 1, 0) table.remove(t) table.remove(t, 2)
        table.sort(t, function(a, b) return a > b end)
        return {table.concat(t), table.foreachi(t, function(i, v) seen[i] = v return seen[2] end),
            tostring(pcall(table.sort, {1, 'a'})), tostring(table.remove({}, 5) or nil)}";
    assert_eq!(eval(source).as_deref(), Ok("320 2 false nil"));
    let holes = "local t, u, v = {}, {}, {'x'}
        for i = 1, 128 do t[i], u[i] = i, i end for i = 2, 127 do t[i], u[i] = nil end
        table.insert(u, 1, 'a') table.insert(v, 0, 'b')
        return {table.remove(t, 1), t[127], u[1], u[2], u[129], v[0], v[2], tostring(t[128])}";
    assert_eq!(eval(holes).as_deref(), Ok("1 128 a 1 128 b x nil"));
}

#[test]
fn a_short_run_leaves_little_garbage() {
    let used = |_| {
        let source = "redis.call('x', KEYS[1]) return collectgarbage('count') * 1024";
        eval(source).unwrap().parse::<i64>().unwrap()
    };
    let used = Vec::from_iter((0..101).map(used));
    // The collector works during some runs, so the median counts.
    let mut added = Vec::from_iter(used.windows(2).map(|pair| pair[1] - pair[0]));
    added.sort_unstable();
    assert!(added[added.len() / 2] <= 600, "{added:?}");
}

#[test]
fn a_command_gets_its_words_whatever_their_number_and_length() {
    for count in [1, limits::LOOSE_WORDS, limits::LOOSE_WORDS + 1] {
        let words = format!(
            "local t = {{}} for i = 1, {count} do t[i] = ('x'):rep(i % 7 * 40) .. i end t[1] = ''"
        );
        let echoed = "return table.concat(redis.call(unpack(t)), ' ') == table.concat(t, ' ')";
        assert_eq!(eval(&format!("{words} {echoed}")).as_deref(), Ok("1"));
        let wrong = eval(&format!("{words} t[#t] = {{}} redis.call(unpack(t))")).unwrap();
        assert!(wrong.contains("must be strings or integers"), "{wrong}");
    }
}

#[test]
fn the_settings_of_json_end_with_their_run() {
    let encode = "return cjson.encode(1 / 3)";
    let usual = eval(encode);
    let short = eval(&format!("cjson.encode_number_precision(2) {encode}"));
    assert_eq!(short.as_deref(), Ok("0.33"));
    assert_eq!(eval(encode), usual);
}

/// The script allocates nothing by itself while it collects the replies.
#[test]
fn short_replies_count_against_the_memory() {
    let source = "local t = {} for i = 1, 8192 do t[i] = false end
        for i = 1, #t do t[i] = redis.pcall('x', 'y', 'z') end";
    let invocation = Invocation {
        code: Code::script(source.as_bytes()).unwrap().into(),
        function: None,
        keys: Vec::new(),
        args: Vec::new(),
        seed: 1,
    };
    let limits = Limits::new(512 << 10, Default::default());
    assert!(run(&invocation, &mut Echo, &limits).is_err());
    assert!(limits.lacks_memory());
}

#[test]
fn a_digest_is_the_sha_1_in_lower_case() {
    assert_eq!(digest(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
}

/// The order of a table's keys follows from their hashes, and this one is that of Redis 7.4.
#[test]
fn all_bytes_of_a_long_string_are_hashed() {
    let source = "local t, order = {}, {}
        for n = 1, 9 do t[string.rep('x', 60) .. n .. string.rep('y', 6)] = n end
        for _, n in pairs(t) do order[#order + 1] = n end
        return table.concat(order)";
    assert_eq!(eval(source).unwrap(), "746291583");
}

#[test]
fn unpack_works_up_to_its_limit_whenever_the_hook_fires() {
    let unpacking = |count| {
        eval(&format!(
            "local all = {{}} for i = 1, {count} do all[i] = i end
            for _ = 1, 500 do select('#', unpack(all)) end return #all"
        ))
    };
    assert_eq!(unpacking(7999).unwrap(), "7999");
    assert!(unpacking(8000).unwrap().contains("too many results"));
}

#[test]
fn the_settings_of_cjson_hold_for_one_run_and_one_instance() {
    for (source, expected) in [
        (
            "cjson.encode_sparse_array(true) return cjson.encode({[99] = 1})",
            r#"{"99":1}"#,
        ),
        (
            "return {pcall(cjson.encode, {[99] = 1})}",
            "Null Cannot serialise table: excessively sparse array",
        ),
        (
            "cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[],{}]'))",
            "[[],{}]",
        ),
        ("return cjson.encode(cjson.decode('[[]]'))", "[{}]"),
        (
            "cjson.encode_invalid_numbers('null') return cjson.encode({1/0})",
            "[null]",
        ),
        (
            "cjson.decode_invalid_numbers(false) return {(pcall(cjson.decode, 'nan'))}",
            "Null",
        ),
        (
            "local own = cjson.new() own.encode_number_precision(2) return own.encode(1/3) .. cjson.encode(1/8)",
            "0.330.125",
        ),
        ("return {cjson.encode_sparse_array(nil, 3)}", "Null 3 10"),
    ] {
        assert_eq!(eval(source).unwrap(), expected, "{source}");
    }
}
