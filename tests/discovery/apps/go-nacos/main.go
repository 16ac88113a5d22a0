package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	service := os.Getenv("SERVICE")
	host := os.Getenv("HOST")
	own := netip.MustParseAddrPort(host + ":" + os.Getenv("PORT"))

	var servers []constant.ServerConfig
	for _, server := range strings.Split(os.Getenv("SERVERS"), ",") {
		address := netip.MustParseAddrPort(server)
		servers = append(servers, *constant.NewServerConfig(address.Addr().String(), uint64(address.Port())))
	}
	config := constant.NewClientConfig(constant.WithUsername("kenger"), constant.WithPassword(os.Getenv("TOKEN")))
	// By default, all runs would share a cache beside the program.
	config.CacheDir = os.Getenv("HOME")
	client := must(clients.NewNamingClient(vo.NacosClientParam{ClientConfig: config, ServerConfigs: servers}))

	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, host) })
	http.HandleFunc("/call", func(w http.ResponseWriter, _ *http.Request) {
		var response *http.Response
		instance, err := client.SelectOneHealthyInstance(vo.SelectOneHealthInstanceParam{ServiceName: service})
		if err == nil {
			response, err = http.Get(fmt.Sprintf("http://%s:%d/", instance.Ip, instance.Port))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer response.Body.Close()
		io.Copy(w, response.Body)
	})
	go http.Serve(must(net.Listen("tcp", own.String())), nil)

	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	if os.Getenv("ROLE") == "provider" {
		port := uint64(own.Port())
		// Weight 100 is the default of kratos.
		must(client.RegisterInstance(vo.RegisterInstanceParam{
			ServiceName: service, Ip: host, Port: port, Weight: 100, Enable: true, Healthy: true, Ephemeral: true,
			Metadata: map[string]string{"version": os.Getenv("VERSION")},
		}))
		defer client.DeregisterInstance(vo.DeregisterInstanceParam{ServiceName: service, Ip: host, Port: port, Ephemeral: true})
	}
	<-stop
}
